//! Arguments of `process-hub node`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::{config, duration};
use crate::secret::Secret;
use crate::settings::Strategies;

/// A node's arguments, grouped as in its help.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The node's name: unique in the cluster, and kept over restarts
    #[arg(long)]
    pub(crate) name: String,
    /// A TOML file with any of these flags, options of hubs and membership, and programs; the command line overrides it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Where to listen for other nodes; port 0 takes a free one
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7401", help_heading = "Cluster")]
    pub(crate) listen: String,
    /// Where other nodes reach this one [default: where it listens]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Cluster")]
    pub(crate) advertise: Option<String>,
    /// Addresses of other nodes, separated by commas; can be given several times. A DNS name may stand for several
    /// nodes, including this one
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', help_heading = "Cluster")]
    pub(crate) join: Vec<String>,
    /// The cluster's name; nodes of other clusters are refused
    #[arg(long, value_name = "NAME", default_value = "default", help_heading = "Cluster")]
    pub(crate) cluster: String,
    /// A hub to join; can be given several times [default: demo]
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub(crate) hub: Vec<String>,
    /// The node's share of the children under consistent hashing: 1 is normal, 0 is none, 64 the most
    #[arg(long, value_name = "N", default_value_t = 1, help_heading = "Cluster")]
    pub(crate) weight: u32,
    /// A label of the node, which children can require; can be given several times
    #[arg(long, value_name = "LABEL", help_heading = "Cluster")]
    pub(crate) label: Vec<String>,
    /// The highest protocol version to speak: that of the previous release, for as long as you may go back to it
    #[arg(long, value_name = "VERSION", default_value_t = process_hub_core::wire::PROTOCOL, help_heading = "Cluster")]
    pub(crate) max_protocol: u16,
    /// Keep a new hub locked until this many nodes are up. A node that finds a running member joins at once
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_024), help_heading = "Cluster")]
    pub(crate) startup_nodes: u32,

    /// A file with the cluster's secret; while you change it, the previous one on a second line [default:
    /// ~/.process-hub/cookie, on loopback only]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) cookie_file: Option<PathBuf>,
    /// Use mutual TLS, with the files in this directory: from `process-hub certificate`, or cert-manager's
    /// tls.crt, tls.key and ca.crt. All nodes of a cluster must use TLS, or none
    #[arg(long, value_name = "DIR", conflicts_with = "accept_plaintext", help_heading = "Security")]
    pub(crate) tls: Option<PathBuf>,
    /// Listen beyond loopback without TLS: others on the network can read and change the traffic
    #[arg(long, help_heading = "Security")]
    pub(crate) accept_plaintext: bool,

    /// How long a leave may take; a bare number is seconds. A node that the cluster needs waits for two thirds of it.
    /// The service manager must wait longer than this (Docker's --stop-timeout defaults to 10) [default: 15s, or three
    /// times a program's stated grace if that is longer]
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds, help_heading = "Stopping")]
    pub(crate) leave_timeout: Option<Duration>,
    /// How long to keep serving after a signal, so that load balancers can switch nodes; a bare number is seconds.
    /// Skipped if /v1/ready was not polled in the last minute
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds, default_value = "2s", help_heading = "Stopping")]
    pub(crate) leave_delay: Duration,
    /// Stop when standard input closes, so that the node does not outlive its parent process
    #[arg(long, help_heading = "Stopping")]
    pub(crate) until_stdin_closes: bool,

    /// This node's data directory, from which it restores children after all nodes have stopped
    #[arg(long, value_name = "DIR", help_heading = "Disk")]
    pub(crate) data_dir: Option<PathBuf>,
    /// A directory for flight records, from which `process-hub replay` repeats what the node did
    #[arg(long, value_name = "DIR", help_heading = "Disk")]
    pub(crate) record: Option<PathBuf>,
    /// The size of all flight records, in mebibytes; half keeps the beginning, half the newest
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1_048_576), help_heading = "Disk")]
    pub(crate) record_mb: u64,

    /// A manifest of children to start in the first hub, once the node has joined; those that exist already are left
    /// alone
    #[arg(long, value_name = "FILE", help_heading = "Children")]
    pub(crate) children: Option<PathBuf>,
    /// How long the children of --children wait for the cluster to be found; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds, default_value = "10s", help_heading = "Children")]
    pub(crate) join_timeout: Duration,

    /// The store of durable children, the same on all nodes: sqlite:FILE, postgres://USER@HOST/DATABASE or
    /// s3://BUCKET/PREFIX [default: $PROCESS_HUB_STORE, or none]
    #[arg(long, value_name = "URL", help_heading = "Durable children")]
    pub(crate) store: Option<Secret>,
    /// A file with the store's URL, which keeps a password out of the list of processes
    #[arg(long, value_name = "FILE", conflicts_with = "store", help_heading = "Durable children")]
    pub(crate) store_file: Option<PathBuf>,
    /// How many durable children of a hub may be awake on this node
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Durable children")]
    pub(crate) awake_children: u32,
    /// The memory that they may take, in mebibytes
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Durable children")]
    pub(crate) awake_mb: u32,
    /// Serve durable children to applications, with the address, certificate and tokens in this TOML file
    #[arg(long, value_name = "FILE", help_heading = "Durable children")]
    pub(crate) gateway: Option<PathBuf>,

    /// Where to serve the admin API: a port, HOST:PORT, or `off`; port 0 takes a free one
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7501", help_heading = "Admin API")]
    pub(crate) admin: String,
    /// A host name by which clients may address the admin API, beside `localhost` and plain IP addresses; several are
    /// separated by commas
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Admin API")]
    pub(crate) admin_host: Vec<String>,
    /// A file with the token that admin clients must show [default: ~/.process-hub/token, on loopback only]
    #[arg(long, value_name = "FILE", help_heading = "Admin API")]
    pub(crate) admin_token_file: Option<PathBuf>,

    /// What to log, to standard error: a level, or a filter such as `info,process_hub=debug`
    #[arg(long, value_name = "FILTER", default_value = "info", help_heading = "Log")]
    #[arg(value_parser = crate::logging::parse_filter)]
    pub(crate) log: String,
    /// The format of the log
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = LogFormat::Text, help_heading = "Log")]
    pub(crate) log_format: LogFormat,

    /// The tables of the `--config` file.
    #[arg(skip)]
    pub(crate) file: config::File,
    /// The program that `process-hub run` keeps running.
    #[arg(skip)]
    pub(crate) job: Option<crate::programs::run::Job>,

    // Must come last: its help heading would also apply to any later field.
    #[command(flatten)]
    pub(crate) strategies: Strategies,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    /// Text lines
    Text,
    /// One JSON object a line
    Json,
}
