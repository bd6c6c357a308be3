//! Flags of `mgmt run` 0.0.21 that quorate accepts only for compatibility. Each flag causes a
//! warning that says what to use instead.

use std::path::PathBuf;

/// The mgmt flags that quorate accepts for compatibility.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Args {
    #[arg(long, global = true, hide = true)]
    allow_tmp_prefix: bool,
    #[arg(long, global = true, hide = true)]
    no_stream_watch: bool,
    #[arg(long, global = true, hide = true)]
    no_deploy_watch: bool,
    #[arg(long, short = 'g', global = true, hide = true, value_name = "FILE")]
    graphviz: Option<PathBuf>,
    #[arg(long, global = true, hide = true, value_name = "FILTER")]
    graphviz_filter: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    converged_status_file: Option<PathBuf>,
    #[arg(long, global = true, hide = true)]
    no_network: bool,
    #[arg(long, global = true, hide = true)]
    no_pgp: bool,
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pgp_key_path: Option<PathBuf>,
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    pgp_identity: Option<String>,
    #[arg(long, global = true, hide = true)]
    prometheus: bool,
}

impl Args {
    /// Whether `--prometheus` was given. This flag serves metrics at the default address.
    pub(super) fn metrics(&self) -> bool {
        self.prometheus
    }

    /// Returns one warning for each mgmt option that the user passed on the command line.
    pub(super) fn warnings(&self) -> Vec<String> {
        let given = [
            ("--allow-tmp-prefix", self.allow_tmp_prefix, TMP_PREFIX),
            ("--no-stream-watch", self.no_stream_watch, NO_WATCH),
            ("--no-deploy-watch", self.no_deploy_watch, NO_WATCH),
            ("--graphviz", self.graphviz.is_some(), GRAPH),
            ("--graphviz-filter", self.graphviz_filter.is_some(), GRAPH),
            ("--converged-status-file", self.converged_status_file.is_some(), STATUS),
            ("--no-network", self.no_network, ALONE),
            ("--no-pgp", self.no_pgp, CERTIFICATES),
            ("--pgp-key-path", self.pgp_key_path.is_some(), CERTIFICATES),
            ("--pgp-identity", self.pgp_identity.is_some(), CERTIFICATES),
            ("--prometheus", self.prometheus, METRICS),
        ];
        let given = given.into_iter().filter(|(_, given, _)| *given);
        given.map(|(flag, _, instead)| format!("mgmt option {flag}: {instead}")).collect()
    }
}

const TMP_PREFIX: &str = "ignored; for a temporary state directory, use --tmp-prefix";
const NO_WATCH: &str = "ignored; to stop reloading the graph file, use --no-watch";
const GRAPH: &str = "ignored; to draw a graph, run `quorate graph FILE --format dot`";
const STATUS: &str = "ignored; to follow convergence, run `quorate status --json --watch`";
const ALONE: &str = "ignored; an agent without cluster options uses no network";
const CERTIFICATES: &str = "ignored; hosts authenticate each other with certificates (see --token)";
const METRICS: &str = "this still works, but prefer `--prometheus-listen`";
