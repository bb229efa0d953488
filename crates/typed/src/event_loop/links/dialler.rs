//! The driver's access to the transport.

use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use process_hub_core::id::Addr;
use tracing::Instrument;

use crate::links;
use crate::links::transport::Transport;
use crate::runtime::Runtime;

/// Opens links, and describes their credentials. Hides the runtime and transport types from the driver.
pub(crate) trait Dial: Send {
    fn dial(&self, addr: Addr);

    fn certificate_validity(&self) -> Option<Range<SystemTime>>;

    fn has_weak_cookie(&self) -> bool;

    fn has_previous_cookie(&self) -> bool;
}

pub(crate) struct Dialler<R, T> {
    pub(crate) links: Arc<links::Links<R, T>>,
    pub(crate) span: tracing::Span,
}

impl<R: Runtime, T: Transport> Dial for Dialler<R, T> {
    fn dial(&self, addr: Addr) {
        self.links
            .runtime
            .spawn(links::dial(self.links.clone(), addr).instrument(self.span.clone()));
    }

    fn certificate_validity(&self) -> Option<Range<SystemTime>> {
        self.links.transport.certificate_validity()
    }

    fn has_weak_cookie(&self) -> bool {
        self.links.credentials.has_weak_cookie()
    }

    fn has_previous_cookie(&self) -> bool {
        self.links.credentials.has_previous_cookie()
    }
}
