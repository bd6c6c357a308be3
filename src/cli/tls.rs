//! Options for certificates, tokens and passwords.

use std::path::PathBuf;

use quorate_cluster::tls::{Secret, TlsFlags};

/// The TLS flags. They use etcd's names where etcd has the same flag.
#[derive(clap::Args)]
#[command(next_help_heading = "Security")]
#[group(skip)]
pub(super) struct Args {
    /// Join token from `quorate cluster token`. Prefer --token-file or the environment variable,
    /// because other users can see arguments in the process list
    #[arg(long, global = true, env = "QUORATE_TOKEN", value_name = "TOKEN",
        hide_env_values = true, value_parser = secret)]
    token: Option<Secret>,
    /// File with the join token. Other users must not be able to read the file
    #[arg(long, global = true, env = "QUORATE_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Port on which voters issue certificates to new hosts. Use the same port on all hosts
    /// [default: client port + 2]
    #[arg(long, global = true, env = "QUORATE_JOIN_PORT", value_name = "PORT",
        value_parser = clap::value_parser!(u16).range(1..))]
    join_port: Option<u16>,
    /// Your own certificate for this host, instead of one from the cluster's CA
    #[arg(long, global = true, env = "QUORATE_CERT_FILE", value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, global = true, env = "QUORATE_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// CA certificates that verify the other hosts
    #[arg(long, global = true, env = "QUORATE_TRUSTED_CA_FILE", value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Certificate for connections between members [default: --cert-file]
    #[arg(long, global = true, env = "QUORATE_PEER_CERT_FILE", value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// Private key for connections between members [default: --key-file]
    #[arg(long, global = true, env = "QUORATE_PEER_KEY_FILE", value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// CA certificates for connections between members [default: --trusted-ca-file]
    #[arg(long, global = true, env = "QUORATE_PEER_TRUSTED_CA_FILE", value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// User name for an external etcd cluster, with --no-server
    #[arg(long, global = true, env = "QUORATE_USER", value_name = "NAME")]
    user: Option<String>,
    /// File with the password of the etcd user
    #[arg(long, global = true, env = "QUORATE_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
}

#[expect(clippy::unnecessary_wraps, reason = "clap requires value parsers to return a Result")]
fn secret(text: &str) -> Result<Secret, !> {
    Ok(Secret::from(text))
}

impl From<Args> for TlsFlags {
    fn from(args: Args) -> Self {
        TlsFlags {
            cert_file: args.cert_file,
            key_file: args.key_file,
            trusted_ca_file: args.trusted_ca_file,
            peer_cert_file: args.peer_cert_file,
            peer_key_file: args.peer_key_file,
            peer_trusted_ca_file: args.peer_trusted_ca_file,
            token: args.token,
            token_file: args.token_file,
            join_port: args.join_port,
            user: args.user,
            password_file: args.password_file,
            lifetime: None,
        }
    }
}
