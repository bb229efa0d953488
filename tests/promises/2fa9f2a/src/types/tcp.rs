//! The structs and enums of `process_hub_tcp`.

use std::io;
use std::path::PathBuf;

use process_hub::StartNodeError;
use process_hub::core::id::{Addr, HubId, IdError, NodeId};
use process_hub::saved::SavedFileError;
use process_hub_tcp::admin::AdminError;
use process_hub_tcp::kinds::{Count, CounterMessage, Echo};
use process_hub_tcp::{DataDirError, Identity, IdentityError, Node, StartError, Tcp, TlsError, TlsFiles};
use promise_4e9edfe::{enums, structs, variants};
use smol_str::SmolStr;

structs! {
    Count { value: i64 }
    Echo {}
    Node {}
    TlsFiles { certificate: PathBuf, key: PathBuf, authority: PathBuf }
    Identity { cluster: SmolStr, node: NodeId }
    Tcp {}
}

enums! {
    CounterMessage { Add(i64), Get }
}

variants! {
    AdminError { TokenNeeded, BadToken, Listener(io::Error) }
    DataDirError {
        Io { path: PathBuf, source: io::Error }, InUse { dir: PathBuf }, File { path: PathBuf, source: SavedFileError },
        Copy { path: PathBuf, hub: HubId, name: String }, OtherCluster { path: PathBuf, of: String, cluster: String },
    }
    StartError {
        Name(IdError), BadAddress { addr: Addr, problem: String }, Unresolved { addr: Addr, source: io::Error },
        PortInUse { addr: Addr }, AdvertiseNeeded { addr: Addr }, PlaintextRefused { addr: Addr },
        CookieNeeded { addr: Addr }, Record { dir: PathBuf, source: io::Error }, Data(DataDirError), Tls(TlsError),
        Node(StartNodeError),
    }
    IdentityError { Form, Name(IdError), Certificate }
    TlsError { File { path: PathBuf, problem: String }, Identity { path: PathBuf, identity: Identity } }
}
