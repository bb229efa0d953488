//! The parts of the durable layer. Each has private fields and its own locks, and reads only the other parts that its
//! signatures name. The tasks in the parent module carry one part's results to another.

mod condition;
pub(super) mod leaves;
mod rare;
mod refused;
mod report;
pub(super) mod routes;
mod side_reads;
pub(super) mod stand_ins;
pub(super) mod storage;
pub(super) mod waiters;
pub(super) mod work;

use std::sync::{Arc, Mutex, OnceLock};

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;

use self::condition::Condition;
use self::leaves::Leaves;
use self::refused::Refused;
use self::report::Reporter;
use self::routes::Routes;
use self::side_reads::SideReads;
use self::stand_ins::StandIns;
use self::storage::Storage;
use self::waiters::Waiters;
use self::work::WorkMeters;
use super::control::Probing;
use super::{AnyKind, Setup};
use crate::machine::repeat::Numbers;
use crate::machine::{Config, Host};
use crate::simulation::Observer;
use crate::store::{AnyStore, StateStore};

pub(crate) struct State {
    pub(crate) config: Config,
    /// The registered kinds. They and `names` are in the order of [`Config::kinds`].
    pub(crate) kinds: Vec<Arc<dyn AnyKind>>,
    pub(crate) names: Arc<[&'static str]>,
    /// The fingerprint of each kind's messages, from its first call with a key.
    pub(crate) fingerprints: Vec<OnceLock<u64>>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The numbers of the calls to each stripe.
    pub(crate) numbers: Vec<Mutex<Numbers>>,
    pub(crate) host: Host,
    pub(crate) storage: Storage,
    pub(crate) side_reads: Arc<SideReads>,
    pub(crate) condition: Condition,
    pub(crate) stand_ins: StandIns,
    pub(crate) waiters: Waiters,
    pub(crate) reporter: Reporter,
    pub(crate) work: WorkMeters,
    pub(super) routes: Routes,
    pub(super) leaves: Leaves,
    pub(super) refused: Refused,
    pub(super) probing: tokio::sync::Mutex<Probing>,
}

impl State {
    pub(super) fn new(setup: &Setup, layer: &Layer, store: AnyStore) -> Result<Self, String> {
        let config = Config {
            kinds: setup.kinds.iter().map(|kind| kind.config(layer.hub().id())).collect(),
            budget: setup.budget,
            profile: store.profile(),
            sizes: setup.sizes,
            is_observed: setup.observer.is_some(),
            skips_audit: setup.skips_audit,
        };

        let mut seed = [0; 32];
        let mut caller = [0; 16];
        layer.fill(&mut seed);
        layer.fill(&mut caller);

        let names: Arc<[_]> = setup.kinds.iter().map(|kind| kind.name()).collect();
        // A child belongs to one stripe, so it sees one caller for this node.
        let numbers =
            |stripe: usize| Mutex::new(Numbers::new(u128::from_le_bytes(caller).wrapping_add(stripe as u128)));
        let storage = Storage::new(store);
        Ok(Self {
            work: WorkMeters::new(layer, &config),
            routes: Routes::new(&setup.kinds, &config).map_err(|error| error.to_string())?,
            host: Host::new(config.clone(), seed),
            waiters: Waiters::new(config.sizes.stripes),
            config,
            kinds: setup.kinds.clone(),
            fingerprints: vec![OnceLock::new(); setup.kinds.len()],
            reporter: Reporter::new(layer, names.clone()),
            names,
            side_reads: SideReads::new(storage.clone()),
            storage,
            stand_ins: StandIns::default(),
            leaves: Leaves::default(),
            refused: Refused::new(layer.wall_clock_ms()),
            probing: Probing::new(layer.hub())?.into(),
            observer: setup.observer.clone(),
            numbers: (0..setup.sizes.stripes).map(numbers).collect(),
            condition: Condition::default(),
        })
    }
}
