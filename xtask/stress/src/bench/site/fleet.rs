//! Generates a site with six roles and two environments, and the hosts that it is meant for.
//!
//! Of the resources, 46% are literal, 20% read variables, 12% read the host's name or facts, and
//! 22% come from loops. Only hosts named `node*` get roles, so a real agent applies nothing.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

/// The number of resources of each host, without exports and collected resources.
pub(super) const RESOURCES: usize = 300;

/// How many resources of each host read `vars.timeout`.
pub(super) const READERS: usize = 60;

/// The usual value of `vars.timeout`.
pub(super) const TIMEOUT: u32 = 30;

/// Each role with its number of services. A service has 50 resources.
const ROLES: [(&str, usize); 6] =
    [("base", 2), ("metrics", 1), ("logs", 1), ("web", 2), ("database", 2), ("balancer", 2)];

const SITE: &str = r#"graph: fleet
groups:
  fleet: ["node*"]
vars:
  timeout: TIMEOUT
  domain:
  level: info
  workers: "{{ me.facts.cpus * 2 }}"
  apps: {api: 8001, auth: 8002, blog: 8003, cart: 8004, chat: 8005, docs: 8006, jobs: 8007,
    mail: 8008, news: 8009, shop: 8010, wiki: 8011}
overrides:
- {hosts: {labels: {env: prod}}, set: {domain: example.org}}
- {hosts: {labels: {env: stage}}, set: {domain: stage.example.org, level: debug}}
- {hosts: [node7], set: {workers: 2}}
roles:
- {role: base, hosts: {groups: fleet}}
- {role: metrics, hosts: {groups: fleet}}
- {role: logs, hosts: {groups: fleet}}
- {role: web, hosts: {labels: {role: web}}, after: "svc[base0]"}
- {role: database, hosts: {labels: {role: database}}, after: "svc[base0]"}
- {role: balancer, hosts: {labels: {role: balancer}}, after: "svc[base0]"}
"#;

/// Each web host exports its address, and the balancers of its environment gather them.
const EXCHANGE: &str = r#"resources:
  value:
  - {name: backend, hosts: {labels: {role: web}}, any: "{{ me.facts.ip }}:80", export: true}
collect:
- rule: backends
  hosts: {labels: {role: balancer}}
  kind: value
  where: {name: backend, host_labels: {env: "{{ me.labels.env }}"}}
  notify: svc[balancer0]
  gather:
    kind: file
    name: backends
    path: /srv/bench/backends
    content: |
      {% for e in exports %}
      server {{ e.host }} {{ e.fields.any }} check
      {% endfor %}
"#;

const TEMPLATE: &str = "\
# The main configuration of {{ me.host }}.
listen {{ me.facts.ip }}
workers {{ vars.workers }}
{% if me.facts.memory_mb > 8000 %}
cache large
{% endif %}
{% for name, port in vars.apps | items %}
upstream {{ name }}.{{ vars.domain }} 127.0.0.1:{{ port }}
{% endfor %}
";

/// The name, labels and facts of a host, as in the output of `quorate host list --json`.
pub(super) fn host(number: usize) -> Value {
    let role = match number % 50 {
        0 => "balancer",
        1..=9 => "database",
        _ => "web",
    };
    let env = if number % 4 == 2 { "stage" } else { "prod" };
    let ip = format!("10.0.{}.{}", number / 250, number % 250 + 1);
    let cpus = 2 << (number % 3);
    json!({"host": format!("node{number}"), "labels": {"env": env, "role": role},
        "facts": {"ip": ip, "addresses": {"eth0": ip}, "os": "debian", "os_version": "13",
            "arch": "x86_64", "kernel": "6.12.0", "cpus": cpus, "memory_mb": cpus * 2048}})
}

/// The 42 files of a service.
fn files(service: &str) -> Vec<Value> {
    let path = |name: &str| format!("/srv/bench/{service}/{name}");
    let config = |name: &str, key: &str, value: &str| {
        json!({"name": path(name), key: value, "mode": "0644",
            "after": format!("pkg[{service}-0]"), "notify": format!("svc[{service}]")})
    };
    let mut all = vec![json!({"name": path(""), "state": "exists"})];
    all.extend((0..14).map(|n| {
        let content = format!("option {n} of {service}\n").repeat(10);
        json!({"name": path(&format!("fixed{n}")), "content": content, "mode": "0644"})
    }));
    let shared = "domain {{ vars.domain }}\nlevel {{ vars.level }}\ntimeout {{ vars.timeout }}\n";
    all.extend((0..10).map(|n| config(&format!("shared{n}"), "content", shared)));
    let own = "name {{ me.host }}.{{ vars.domain }}\naddress {{ me.facts.ip }}\n";
    all.extend((0..5).map(|n| config(&format!("own{n}"), "content", own)));
    all.push(config("main.conf", "template", "main.conf"));
    let app = "server {{ item.key }}.{{ vars.domain }} {{ item.value }}\n";
    let mut apps = config("app-{{ item.key }}", "content", app);
    apps["for_each"] = json!("vars.apps");
    all.push(apps);
    all
}

/// The file of a role. JSON is valid YAML.
fn role(name: &str, services: usize) -> Value {
    let services = || (0..services).map(|n| format!("{name}{n}"));
    let packages = |service| (0..7).map(move |n| json!({"name": format!("{service}-{n}")}));
    let running = |service| json!({"name": service, "state": "running"});
    json!({"resources": {
        "pkg": services().flat_map(packages).collect::<Vec<_>>(),
        "file": services().flat_map(|service| files(&service)).collect::<Vec<_>>(),
        "svc": services().map(running).collect::<Vec<_>>(),
    }})
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    /// With an export and a collect rule.
    Collects,
    /// With roles in mcl.
    Mcl,
}

/// Writes the site into `folder`.
pub(super) fn write(
    folder: &Path,
    variant: Variant,
    timeout: u32,
    language: u32,
) -> anyhow::Result<()> {
    let spelt = |text: &str| text.replace("vars.", if language == 2 { "vars." } else { "" });
    for (name, services) in ROLES {
        let folder = folder.join("roles").join(name);
        fs::create_dir_all(&folder)?;
        if variant == Variant::Mcl {
            let mut text = include_str!("service.mcl").to_owned();
            text.extend((0..services).map(|n| format!("include service(\"{name}{n}\")\n")));
            fs::write(folder.join("role.mcl"), text)?;
            continue;
        }
        fs::write(folder.join("role.yaml"), spelt(&format!("{:#}\n", role(name, services))))?;
        fs::write(folder.join("main.conf"), spelt(TEMPLATE))?;
    }
    let site = SITE.replace("TIMEOUT", &timeout.to_string())
        + if variant == Variant::Collects { EXCHANGE } else { "" };
    Ok(fs::write(folder.join("site.yaml"), format!("language: {language}\n{site}"))?)
}
