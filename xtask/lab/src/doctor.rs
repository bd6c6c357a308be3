//! `cargo xtask doctor`: checks whether this machine can run clusters, examples and the book.
//!
//! The command installs nothing. It starts temporary nodes, and a container that tests whether
//! the kernel can inject network faults.

mod nodes;

use std::process::ExitCode;

use serde_json::json;

use crate::engine::{About, Engine, HelperSpec};
use crate::image::Purpose;
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::ui::{Ui, table};

/// The arguments of `cargo xtask doctor`.
#[derive(clap::Args)]
pub struct Args {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Memory that a node needs, in megabytes. The value was measured with etcd and the agent running.
/// `doctor` uses it to estimate how many nodes fit in memory.
const NODE_MB: i64 = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    what: &'static str,
    fine: bool,
    needed: bool,
    text: String,
}

/// Runs the command.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    crate::interrupt::block_on(async move |stop| {
        let mut findings = engine(&stop, &Ui::new(args.json, false)).await;
        let has_engine = findings.1.is_some();
        let arch = findings.1.take().unwrap_or_else(|| "amd64".to_owned());
        let mut findings = findings.0;
        findings.push(local());
        findings.extend(
            crate::image::inventory(&arch, has_engine)
                .into_iter()
                .map(|(what, fine, text)| Finding { what, fine, needed: what != "etcdctl", text }),
        );
        findings.push(age(crate::paths::is_installed("age")));
        if stop.requested() {
            return Err(stop.error());
        }
        Ok(conclude(&findings, args.json))
    })
}

/// Like [`run`], for a machine that runs books without the agent.
pub fn for_books(args: Args) -> anyhow::Result<ExitCode> {
    crate::interrupt::block_on(async move |stop| {
        let finding = |what, needed, result: Result<String, String>| Finding {
            what,
            fine: result.is_ok(),
            needed,
            text: result.unwrap_or_else(|problem| problem),
        };
        let engine = Engine::connect().await;
        let version = engine.as_ref().map(|engine| format!("version {}", engine.about().version));
        let mut findings = vec![finding("engine", true, version.map_err(ToString::to_string))];
        let packages = Ok(format!("nodes with Debian 13 are built {}", Purpose::System.way()));
        findings.push(finding("packages", true, packages));
        if let Ok(engine) = engine {
            let [nodes, systemd] = tried_nodes(&engine, &stop, &Ui::new(args.json, false)).await;
            findings.extend([nodes, limits(&engine).await]);
            let text =
                if systemd.fine { "works with --allow-systemd".into() } else { systemd.text };
            findings.push(Finding { what: "systemd", text, ..systemd });
        }
        if stop.requested() {
            return Err(stop.error());
        }
        Ok(conclude(&findings, args.json))
    })
}

/// Prints the findings, and returns the exit code.
fn conclude(findings: &[Finding], as_json: bool) -> ExitCode {
    print(findings, as_json);
    let broken = findings.iter().any(|finding| finding.needed && !finding.fine);
    ExitCode::from(if broken { Exit::MISSING } else { 0 })
}

/// Checks whether nodes can run as plain processes, without containers.
fn local() -> Finding {
    let (fine, text) = match Engine::local() {
        Ok(_) => (true, "plain processes on 127.0.x.y: cluster up --engine local".to_owned()),
        Err(failure) => (false, failure.to_string()),
    };
    Finding { what: "local", fine, needed: false, text }
}

/// Reports the program that decrypts the secrets of a site.
fn age(is_installed: bool) -> Finding {
    let text = match is_installed {
        true => "installed, for the secrets of a site",
        false => "not installed; secrets and some tests need it: apt-get install age",
    };
    Finding { what: "age", fine: is_installed, needed: false, text: text.to_owned() }
}

/// Starts nodes. Returns the finding for plain nodes, and that for nodes with systemd.
async fn tried_nodes(engine: &Engine, stop: &Stop, ui: &Ui) -> [Finding; 2] {
    let tried = nodes::try_nodes(engine, stop, ui).await.unwrap_or_else(|why| nodes::Tried {
        plain: Err(why),
        systemd: Err(anyhow::anyhow!("no node starts")),
    });
    let text = match &tried.plain {
        Ok(()) => "two test nodes started and reached each other".to_owned(),
        Err(why) => format!("{why:#}"),
    };
    let plain = Finding { what: "nodes", fine: tried.plain.is_ok(), needed: true, text };

    let mut systemd = match engine.machine().await {
        Ok(machine) => debian(&machine.cgroup, machine.rootless),
        Err(why) => Finding { what: "debian", fine: false, needed: false, text: why.to_string() },
    };
    if systemd.fine
        && let Err(why) = tried.systemd
    {
        systemd.fine = false;
        systemd.text = format!("systemd cannot start in a node: {why:#}");
    }
    [plain, systemd]
}

async fn limits(engine: &Engine) -> Finding {
    let problem = match engine.limits().await {
        Ok(limits) => limits.shortfall(),
        Err(why) => Some(why.to_string()),
    };
    let fine = problem.is_none();
    let text = problem.unwrap_or_else(|| "on memory, CPU time and processes".to_owned());
    Finding { what: "limits", fine, needed: false, text }
}

/// Checks whether the cgroups of an engine suit nodes with systemd.
fn debian(cgroup: &str, rootless: bool) -> Finding {
    let (fine, text) = match (cgroup, rootless) {
        ("2", _) | ("1", false) => {
            let way = Purpose::System.way();
            (true, format!("systemd with cgroup {cgroup}, built {way}: cluster up --os debian"))
        }
        ("1", true) => {
            (false, "systemd in a rootless engine needs cgroup 2; run the engine as root".into())
        }
        _ => (false, "systemd needs cgroups, and the engine reports none; enable them".into()),
    };
    Finding { what: "debian", fine, needed: false, text }
}

/// There are two ways to delay packets: with the kernel's `netem`, or with `netshim` if the kernel
/// lacks `netem`. `doctor` tests both ways and reports them in one line.
const DELAY: &str = "delay";
const QUEUE: &str = "queue";

/// The network faults that `doctor` tests. Each entry holds the fault's name, a test command for
/// the loopback device, and a description of the method, such as "using netem".
const TRIALS: [(&str, &str, &str); 5] = [
    (DELAY, "/usr/sbin/tc qdisc add dev lo root netem delay 1ms", "using netem"),
    // This test runs `netshim` for one second, the shortest time that the program supports.
    (
        QUEUE,
        "/usr/sbin/nft 'table ip q { chain c { }; }' && /usr/sbin/netshim q c 1 0 1",
        "using a packet queue",
    ),
    (
        "rate",
        "/usr/sbin/tc qdisc add dev lo root tbf rate 1mbit burst 16kb limit 100000",
        "using a token bucket",
    ),
    (
        "loss",
        "/usr/sbin/nft 'table inet t { chain c { numgen random mod 100 < 1 drop; }; }'",
        "using a rule that drops random packets",
    ),
    ("partition", "ip link set lo up && ip route add 192.0.2.1/32 dev lo", "using routes"),
];

/// Whether a test container could run with an init process, such as `docker-init`. `None` if the
/// test could not be attempted.
type Trial = Option<Result<(), String>>;

/// Checks whether containers can run with an init process, such as `docker-init`. The parameter
/// `named` holds the name of the init program, as reported by the engine. Podman leaves this name
/// empty. In that case, the check uses `trial`, which says whether a test container ran.
fn init(named: &str, trial: &Trial) -> Finding {
    let (fine, needed, text) = match (named, trial) {
        ("", Some(Ok(()))) => (true, true, "works; the engine does not report its name".to_owned()),
        ("", Some(Err(why))) => {
            let text = format!(
                "a container with an init program does not run: {why}; install docker-init or \
                 catatonit"
            );
            (false, true, text)
        }
        ("", None) => {
            (false, false, "not tested; the container engine reports no init program".to_owned())
        }
        (name, _) => (true, true, name.to_owned()),
    };
    Finding { what: "init", fine, needed, text }
}

/// Starts a container to test which network faults the kernel supports. Returns the findings, and
/// whether the container ran.
async fn faults(engine: &Engine) -> (Vec<Finding>, Trial) {
    let all = |text: &str| -> Vec<Finding> {
        let one = |(what, _, _): &(&'static str, _, _)| Finding {
            what,
            fine: false,
            needed: false,
            text: text.to_owned(),
        };
        TRIALS.iter().filter(|(what, _, _)| *what != QUEUE).map(one).collect()
    };
    // Only the delay test needs `netshim`. Try to build an image that contains this program. If
    // that fails, build an image without it.
    let image = match crate::image::tools(engine, true).await {
        Ok(image) => Ok(image),
        Err(_) => crate::image::tools(engine, false).await,
    };
    let image = match image {
        Ok(image) => image,
        Err(failure) => return (all(&format!("not tested: {failure}")), None),
    };
    let tries = TRIALS.map(|(what, command, _)| {
        format!(
            "if w=$({command} 2>&1); then echo {what} ok; else echo {what} $w; fi; \
             /usr/sbin/tc qdisc del dev lo root 2>/dev/null"
        )
    });
    let helper = HelperSpec {
        image,
        beside: None,
        script: tries.join("; "),
        probes: false,
        labels: crate::engine::Labels::new(),
    };
    match engine.help(&helper).await {
        Ok((_, lines)) => {
            let seen = TRIALS.iter().map(|trial| tried(trial, &lines)).collect();
            (one_delay(seen), Some(Ok(())))
        }
        Err(failure) => (all(&format!("not tested: {failure}")), Some(Err(failure.to_string()))),
    }
}

/// Merges the findings for `netem` and `netshim` into one, because both are ways to delay packets.
/// The finding for `netshim` matters only if `netem` does not work.
fn one_delay(mut findings: Vec<Finding>) -> Vec<Finding> {
    let queue = findings.iter().position(|finding| finding.what == QUEUE);
    let queue = queue.map(|at| findings.remove(at));
    let delay = findings.iter_mut().find(|finding| finding.what == DELAY && !finding.fine);
    if let (Some(delay), Some(queue)) = (delay, queue) {
        delay.fine = queue.fine;
        delay.text = match queue.fine {
            true => format!("{}, because this kernel has no netem", queue.text),
            false => format!("{}; {}", delay.text, queue.text),
        };
    }
    findings
}

/// Finds the test result for one network fault in the container's output.
fn tried((what, _, way): &(&'static str, &str, &str), lines: &[String]) -> Finding {
    let said = lines.iter().find_map(|line| line.strip_prefix(&format!("{what} ")));
    let (fine, text) = match said {
        Some("ok") => (true, (*way).to_owned()),
        Some(why) => (false, format!("not possible {way}: {why}")),
        None => (false, format!("not possible {way}: no answer")),
    };
    Finding { what, fine, needed: false, text }
}

async fn engine(stop: &Stop, ui: &Ui) -> (Vec<Finding>, Option<String>) {
    let finding = |what, fine, needed, text: String| Finding { what, fine, needed, text };
    let engine = match Engine::connect().await {
        Ok(engine) => engine,
        Err(failure) => {
            return (vec![finding("engine", false, true, failure.to_string())], None);
        }
    };
    let about = engine.about().clone();
    let context = engine.context().map(|name| format!(", docker context {name}"));
    let context = context.unwrap_or_default();
    let About { version, api, arch, kernel } = &about;
    let text = format!("{version}, API {api}, {arch}, kernel {kernel}{context}");
    let mut findings = vec![finding("engine", true, true, text)];
    findings.extend(tried_nodes(&engine, stop, ui).await);
    findings.push(limits(&engine).await);
    let (faults, trial) = faults(&engine).await;
    match engine.machine().await {
        Ok(machine) => {
            findings.push(init(&machine.init, &trial));
            findings.push(finding("storage", true, false, machine.storage));
            let megabytes = machine.memory / 1_000_000;
            let text = format!(
                "{} processors, {megabytes} MB: enough for about {} nodes",
                machine.cpus,
                (megabytes / NODE_MB).clamp(0, 30)
            );
            findings.push(finding("machine", megabytes > 3 * NODE_MB, true, text));
        }
        Err(failure) => findings.push(finding("machine", false, false, failure.to_string())),
    }
    findings.extend(faults);
    (findings, Some(about.arch))
}

fn print(findings: &[Finding], as_json: bool) {
    if as_json {
        let list: Vec<_> = (findings.iter())
            .map(|f| json!({"what": f.what, "fine": f.fine, "needed": f.needed, "text": f.text}))
            .collect();
        println!("{}", json!({"schema": 1, "findings": list}));
        return;
    }
    let row = |f: &Finding| {
        let mark = match (f.fine, f.needed) {
            (true, _) => "ok",
            (false, true) => "MISSING",
            (false, false) => "limited",
        };
        vec![f.what.to_owned(), mark.to_owned(), f.text.clone()]
    };
    let rows: Vec<Vec<String>> = findings.iter().map(row).collect();
    table(&rows).iter().for_each(|line| println!("{line}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_init_program_without_a_name_is_there_when_it_works() {
        for (named, trial, fine, needed) in [
            ("docker-init", None, true, true),
            ("", Some(Ok(())), true, true),
            ("", Some(Err("no such file".to_owned())), false, true),
            ("", None, false, false),
        ] {
            let seen = init(named, &trial);
            assert_eq!((seen.fine, seen.needed), (fine, needed), "{seen:?}");
        }
    }

    #[test]
    fn debian_needs_writable_cgroups() {
        for (cgroup, rootless, fine) in [
            ("1", false, true),
            ("2", false, true),
            ("2", true, true),
            ("1", true, false),
            ("", false, false),
        ] {
            let seen = debian(cgroup, rootless);
            assert_eq!((seen.fine, seen.needed), (fine, false), "{seen:?}");
        }
    }

    #[test]
    fn missing_age_is_a_note_with_the_command_to_install_it() {
        let seen = age(false);
        assert_eq!((seen.fine, seen.needed), (false, false));
        assert!(seen.text.ends_with("apt-get install age"), "{seen:?}");
    }

    #[test]
    fn failed_trial_names_missing_kernel_feature() {
        let lines = ["delay Error: unknown qdisc", "rate ok"].map(str::to_owned);
        let seen = tried(&TRIALS[0], &lines);
        let wanted = "not possible using netem: Error: unknown qdisc";
        assert_eq!((seen.fine, seen.text.as_str()), (false, wanted));
        assert!(tried(&TRIALS[2], &lines).fine);
        assert!(!tried(&TRIALS[3], &lines).fine);
    }

    #[test]
    fn delay_by_packet_queue_counts_without_netem() {
        for (lines, fine, text) in [
            (["delay ok", "queue ok"], true, "using netem"),
            (["delay ok", "queue no"], true, "using netem"),
            (
                ["delay no", "queue ok"],
                true,
                "using a packet queue, because this kernel has no netem",
            ),
            (
                ["delay no", "queue none"],
                false,
                "not possible using netem: no; not possible using a packet queue: none",
            ),
        ] {
            let lines = lines.map(str::to_owned);
            let all = one_delay(TRIALS.iter().map(|trial| tried(trial, &lines)).collect());
            assert_eq!(all.len(), TRIALS.len() - 1);
            assert_eq!((all[0].fine, all[0].text.as_str()), (fine, text));
        }
    }
}
