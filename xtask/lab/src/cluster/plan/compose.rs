//! Writes Compose files for people who have Compose but not Rust. The files start the same clusters
//! as `cluster up`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;

use clap::builder::PossibleValuesParser;
use serde::Serialize;
use serde_json::{Value, json};
use serde_yaml::{FlowSeq, RcAnchor, SpaceAfter, ser_options};
use sha2::{Digest, Sha256};

use super::addresses::{Place, Site};
use super::labels::{Lease, Owner};
use super::limits;
use super::objects::{Agent, Wanted};
use crate::image::LABELS;
use crate::paths::{self, Exit};
use crate::project;
use crate::project::NODE_IMAGE;

/// A Compose file to write.
struct Preset {
    name: &'static str,
    nodes: u8,
    voters: u8,
    /// Whether nodes may change their own network settings. Users need this permission to inject
    /// network faults by hand, because the toolkit's fault commands do not work on Compose
    /// clusters.
    faults: bool,
    /// The subnet and ports of the cluster. To avoid collisions, these ports are lower than any
    /// port that `cluster up` chooses.
    place: Place,
}

impl Preset {
    fn file(&self) -> String {
        format!("{}.yaml", self.name)
    }
}

const PRESETS: [Preset; 3] = [
    Preset {
        name: "3-node",
        nodes: 3,
        voters: 3,
        faults: false,
        place: Place::new([10, 91, 250], 23_700),
    },
    Preset {
        name: "5-node",
        nodes: 5,
        voters: 3,
        faults: false,
        place: Place::new([10, 91, 251], 23_732),
    },
    Preset {
        name: "3-node-faults",
        nodes: 3,
        voters: 3,
        faults: true,
        place: Place::new([10, 91, 252], 23_764),
    },
];

/// Whether one of the ready-made Compose files uses this subnet.
pub(super) fn uses_subnet(subnet: [u8; 3]) -> bool {
    PRESETS.iter().any(|preset| preset.place.subnet == subnet)
}

/// A Compose file. It uses only keys that Compose 1.29 supports.
#[derive(Serialize)]
struct File {
    #[serde(rename = "x-node")]
    common: SpaceAfter<RcAnchor<Common>>,
    services: SpaceAfter<BTreeMap<String, Service>>,
    networks: Value,
}

/// The settings that all nodes share. They have no limits, because a file cannot ask the engine
/// which ones it would reject.
#[derive(Serialize)]
struct Common {
    image: String,
    init: bool,
    cap_drop: FlowSeq<[&'static str; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cap_add: Option<FlowSeq<[&'static str; 1]>>,
    logging: Value,
    healthcheck: Healthcheck,
}

#[derive(Serialize)]
struct Healthcheck {
    test: FlowSeq<[&'static str; 5]>,
    interval: &'static str,
    timeout: &'static str,
    retries: u32,
}

/// A node.
#[derive(Serialize)]
struct Service {
    #[serde(rename = "<<")]
    common: RcAnchor<Common>,
    hostname: String,
    command: FlowSeq<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ports: Option<FlowSeq<[String; 1]>>,
    networks: Value,
}

/// The values of `--preset`.
pub(crate) fn presets() -> PossibleValuesParser {
    PossibleValuesParser::new(PRESETS.iter().map(|preset| preset.name))
}

/// `cluster compose`: writes the Compose files. If `check` is set, it only reports the files that
/// are out of date. If `only` names a preset, the Compose files of the other presets are skipped.
pub(crate) fn compose(check: bool, only: Option<&str>) -> anyhow::Result<ExitCode> {
    let folder = paths::root().join("compose");
    let mut files = vec![(folder.join(".env"), environment())];
    let chosen = PRESETS.iter().filter(|preset| only.is_none_or(|only| only == preset.name));
    for preset in chosen {
        files.push((folder.join(preset.file()), render(preset)?));
    }
    lint(&folder.join("Dockerfile"))?;
    if !check {
        std::fs::create_dir_all(&folder)?;
        for (path, text) in &files {
            std::fs::write(path, text)?;
            println!("{:<10}{}", "written", shown(path));
        }
        return Ok(ExitCode::SUCCESS);
    }
    same(&files, &|path| std::fs::read_to_string(path).ok())?;
    println!("{:<10}{} files and the Dockerfile", "matches", files.len());
    Ok(ExitCode::SUCCESS)
}

/// Fails if a file is out of date.
fn same(files: &[(PathBuf, String)], read: &dyn Fn(&Path) -> Option<String>) -> anyhow::Result<()> {
    let drifted: Vec<String> = (files.iter())
        .filter(|(path, text)| read(path).as_ref() != Some(text))
        .map(|(path, _)| shown(path))
        .collect();
    if drifted.is_empty() {
        return Ok(());
    }
    let list = drifted.join(", ");
    let text = format!("{list}: out of date. To regenerate, run: cargo xtask cluster compose");
    Err(Exit::error(Exit::FAILED, text))
}

fn shown(path: &Path) -> String {
    path.strip_prefix(paths::root()).unwrap_or(path).display().to_string()
}

fn wanted(nodes: u8, voters: u8) -> Wanted {
    Wanted {
        cluster: "compose".to_owned(),
        nodes,
        voters,
        lease: Lease::Keep,
        // Run without TLS, because Compose cannot give join tokens to the nodes.
        agent: Agent::Insecure,
        debian: false,
        machines: None,
        net_admin: false,
        internal: false,
        persist: false,
        memory: limits::MEMORY,
        nano_cpus: limits::NANO_CPUS,
        site: Site::default(),
        image: "${QUORATE_IMAGE}".to_owned(),
        image_key: String::new(),
    }
}

fn environment() -> String {
    format!(
        "# Written by `cargo xtask cluster compose`. `cargo xtask image build` makes the image.\n\
         COMPOSE_PROJECT_NAME=quorate\nQUORATE_IMAGE={NODE_IMAGE}:latest\n"
    )
}

/// Returns the text of the Compose file for `preset`.
fn render(preset: &Preset) -> anyhow::Result<String> {
    let (wanted, place) = (wanted(preset.nodes, preset.voters), &preset.place);
    let owner = Owner { place: String::new(), pid: 0, started: 0 };
    // Docker's snap cannot start a container with `no-new-privileges`, and a file suits all
    // engines. The nodes run as root without further capabilities, so setuid gives them nothing.
    let common = Rc::new(Common {
        image: wanted.image.clone(),
        init: true,
        cap_drop: FlowSeq(["ALL"]),
        cap_add: preset.faults.then_some(FlowSeq(["NET_ADMIN"])),
        logging: json!({"driver": "json-file", "options": {"max-size": "5m", "max-file": "2"}}),
        healthcheck: Healthcheck {
            test: FlowSeq(["CMD", project::AGENT_PATH, "status", "--prefix", project::STATE]),
            interval: "5s",
            timeout: "5s",
            retries: 6,
        },
    });
    let service = |number| {
        let seeds = if number == 1 { vec![] } else { vec![place.address(1)] };
        let node = wanted.node(number, place, &seeds, &owner, 0);
        let publish = |(inside, outside)| FlowSeq([format!("127.0.0.1:{outside}:{inside}")]);
        let service = Service {
            common: RcAnchor(common.clone()),
            hostname: node.host.clone(),
            command: FlowSeq(node.command),
            ports: node.publish.map(publish),
            networks: json!({"cluster": {"ipv4_address": node.address}}),
        };
        (node.host, service)
    };
    let file = File {
        common: SpaceAfter(RcAnchor(common.clone())),
        services: SpaceAfter((1..=wanted.nodes).map(service).collect()),
        networks: json!({"cluster": {
            "driver": "bridge", "ipam": {"config": [{"subnet": place.cidr()}]},
        }}),
    };
    // Quote all strings, because old versions of docker-compose reject an unquoted address in a
    // list.
    let options = ser_options! { quote_all: true, anchor_generator: Some(|_| "node".to_owned()) };
    // With `quote_all`, the YAML library even puts the merge key `<<` in quotes. Remove those
    // quotes, because YAML merges maps only if the key is unquoted.
    let text = serde_yaml::to_string_with_options(&file, options)?;
    let text = text.replace("\"<<\": ", "<<: ").replace("'<<': ", "<<: ");
    let digest = hex::encode(&Sha256::digest(text.as_bytes())[..6]);
    let more = match preset.faults {
        true => format!(
            "# Nodes are allowed to change their network settings. To drop packets from h3 to h1 \
             until h3 stops:\n# docker compose -f {} exec h3 ip route add {}/32 dev lo\n",
            preset.file(),
            place.address(1)
        ),
        false => String::new(),
    };
    Ok(format!(
        "# Written by `cargo xtask cluster compose`, spec {digest}. Do not edit.\n\
         # Needs the image: cargo xtask image build. Then, in this folder:\n\
         # docker compose -f {} up -d\n{more}{text}",
        preset.file()
    ))
}

/// The Dockerfile line that creates the links for busybox's commands. The toolkit's own image has
/// these links too.
const LINKS: &str = "RUN busybox --install -s /bin";

/// The release of Debian that each image in the Dockerfile must name.
const RELEASE: &str = "bookworm";

/// Checks the Dockerfile without building it, since a build would need access to a registry. The
/// Dockerfile must create the busybox links and set the same labels as the toolkit's image. The
/// sources of its `COPY` lines must exist, and all stages must have the same C library.
fn lint(path: &PathBuf) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(path)
        .map_err(|e| Exit::error(Exit::FAILED, format!("{}: {e}", shown(path))))?;
    let wrong = problems(&text, &|source| paths::root().join(source).exists());
    match wrong.is_empty() {
        true => Ok(()),
        false => {
            let text = format!("{}: {}", shown(path), wrong.join("; "));
            Err(Exit::error(Exit::FAILED, text))
        }
    }
}

fn problems(text: &str, exists: &impl Fn(&str) -> bool) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut labels = Vec::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["FROM", image, ..] if !image.contains(RELEASE) => {
                wrong.push(format!("{image} may have another C library than {RELEASE}"));
            }
            ["COPY", first, ..] if first.starts_with("--from=") => {}
            ["COPY", sources @ .., _target] => {
                let missing = sources.iter().filter(|source| !exists(source));
                wrong.extend(
                    missing.map(|source| format!("COPY of {source}, which does not exist")),
                );
            }
            ["LABEL", pairs @ ..] => labels.extend(pairs.iter().map(|pair| (*pair).to_owned())),
            _ => {}
        }
    }
    if !text.lines().any(|line| line == LINKS) {
        wrong.push(format!("no {LINKS}"));
    }
    for (name, value) in LABELS {
        let wanted = format!("{name}={value}");
        if !labels.contains(&wanted) {
            wrong.push(format!("no LABEL {wanted}"));
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendered_file_has_all_nodes_with_the_first_as_seed() {
        let text = render(&PRESETS[0]).unwrap();
        for part in [
            "  h3:\n    <<: *node\n    hostname: 'h3'\n",
            "ipv4_address: '10.91.250.13'\n",
            "ports: ['127.0.0.1:23703:2379']\n",
            "'--seeds', 'http://10.91.250.11:2379'",
            "subnet: '10.91.250.0/24'\n",
            "image: '${QUORATE_IMAGE}'\n",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert_eq!(text.matches("--seeds").count(), 2);
        assert!(!text.contains("\nname:"), "Compose 1.29 refuses it");
        assert!(
            !text.contains("NET_ADMIN")
                && render(&PRESETS[2]).unwrap().contains("add: ['NET_ADMIN']\n")
        );
    }

    #[test]
    fn checked_in_files_are_up_to_date() {
        assert!(compose(true, None).is_ok(), "{:?}", compose(true, None).err());
    }

    #[test]
    fn any_changed_byte_is_reported() {
        let text = render(&PRESETS[0]).unwrap();
        let files = [(paths::root().join("compose/3-node.yaml"), text.clone())];
        assert!(same(&files, &|_| Some(text.clone())).is_ok());
        let said =
            "compose/3-node.yaml: out of date. To regenerate, run: cargo xtask cluster compose";
        for at in [0, text.len() / 2, text.len() - 1] {
            let mut changed = text.clone().into_bytes();
            changed[at] ^= 1;
            let changed = String::from_utf8(changed).unwrap();
            let failure = same(&files, &|_| Some(changed.clone())).unwrap_err();
            assert_eq!(failure.to_string(), said);
        }
        assert!(same(&files, &|_| None).is_err());
    }

    #[test]
    fn dockerfile_mistakes_are_reported() {
        let exists = |source: &str| source == "src";
        let good = "FROM x:bookworm\nCOPY --from=build /a /b\nCOPY src .\n\
                    RUN busybox --install -s /bin\nLABEL dev.quorate.schema=1\n";
        assert_eq!(problems(good, &exists), Vec::<String>::new());
        let bad = "FROM busybox:1-glibc\nCOPY src gone .\nLABEL dev.quorate.schema=2\n";
        assert_eq!(
            problems(bad, &exists),
            [
                "busybox:1-glibc may have another C library than bookworm",
                "COPY of gone, which does not exist",
                "no RUN busybox --install -s /bin",
                "no LABEL dev.quorate.schema=1"
            ]
        );
    }

    #[test]
    fn cluster_up_does_not_choose_the_subnets_of_compose_files() {
        let chosen = crate::cluster::plan::addresses::subnets("demo", &[], false);
        for preset in PRESETS {
            assert!(!chosen.contains(&preset.place.subnet), "{}", preset.name);
        }
    }
}
