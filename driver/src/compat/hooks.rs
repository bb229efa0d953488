//! Methods that moved to [`HookHandlers`](crate::HookHandlers).

use process_hub_core::hook::HookKind;

use crate::hooks::{HandlerInfo, HookError, HookHandler};
use crate::shared::Hub;

impl Hub {
    #[doc(hidden)]
    #[deprecated(note = "use `hub.hooks().register(kind, handlers)`")]
    pub async fn register_hook_handlers(
        &self,
        kind: HookKind,
        handlers: impl IntoIterator<Item = HookHandler>,
    ) -> Result<(), HookError> {
        self.hooks().register(kind, handlers).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.hooks().cancel(kind, ids)`")]
    pub async fn cancel_hook_handlers<I: AsRef<str>>(
        &self,
        kind: HookKind,
        ids: impl IntoIterator<Item = I>,
    ) -> Result<(), HookError> {
        self.hooks().cancel(kind, ids).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.hooks().list()`")]
    #[must_use]
    pub fn hook_handlers(&self) -> Vec<HandlerInfo> {
        self.hooks().list()
    }
}
