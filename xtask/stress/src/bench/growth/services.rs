//! Measures a release that restarts all services of one host, each under its own lock.

use std::fs;

use anyhow::ensure;

use super::{Bench, Costs, sites, start};
use crate::bench::etcd;
use crate::bench::table::ms;
use crate::processes::agent::Agent;
use crate::processes::free_port;

/// The first release starts the services. Only the second one needs turns, and is measured.
pub(super) fn release(bench: &Bench<'_>, n: usize) -> anyhow::Result<Costs> {
    const DEPLOY: &str = "deploy SITE --wait 5m --prefix STATE";
    sites::write(bench.folder, &site(n, "first"))?;
    let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let flags = ["--hostname", "h1", "--client-urls", &client, "--server-urls", &peer];
    let agent = Agent::new(bench.program, bench.folder, &flags);
    let mut agent = agent.with_etcd(&etcd()?).following_deploys();
    start(&mut agent)?;
    bench.cost_with(&agent, DEPLOY)?;

    sites::write(bench.folder, &site(n, "second"))?;
    let cost = bench.cost_with(&agent, DEPLOY)?;
    agent.stop()?;

    for at in 0..n {
        let loaded = fs::read_to_string(bench.folder.join(format!("target/loaded{at}")))?;
        ensure!(loaded == "second", "service {at} of {n} has not restarted");
    }
    Ok(vec![("release of all, ms", ms(cost))])
}

/// A service is a command that loads its file, and a probe that looks for the result.
fn site(n: usize, release: &str) -> String {
    format!(
        "resources:
  file:
  - name: conf{{{{ item }}}}
    for_each: range({n})
    path: DIR/conf{{{{ item }}}}
    content: {release}
    notify: exec[app{{{{ item }}}}]
  exec:
  - name: app{{{{ item }}}}
    for_each: range({n})
    cmd: cp DIR/conf{{{{ item }}}} DIR/loaded{{{{ item }}}}
    refreshonly: true
    lock: app{{{{ item }}}}
  probe:
  - name: health{{{{ item }}}}
    for_each: range({n})
    path: DIR/loaded{{{{ item }}}}
    every: 1s
    after: exec[app{{{{ item }}}}]
"
    )
}
