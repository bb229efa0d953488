//! Methods that moved to [`HookHandlers`](crate::HookHandlers).

use process_hub_core::hook::HookKind;

use crate::hooks::{HandlerInfo, HookError, HookHandler};
use crate::shared::Hub;

impl Hub {
    #[doc(hidden)]
    pub async fn register_hook_handlers(
        &self,
        kind: HookKind,
        handlers: impl IntoIterator<Item = HookHandler>,
    ) -> Result<(), HookError> {
        self.hooks().register(kind, handlers).await
    }

    #[doc(hidden)]
    pub async fn cancel_hook_handlers<I: AsRef<str>>(
        &self,
        kind: HookKind,
        ids: impl IntoIterator<Item = I>,
    ) -> Result<(), HookError> {
        self.hooks().cancel(kind, ids).await
    }

    #[doc(hidden)]
    #[must_use]
    pub fn hook_handlers(&self) -> Vec<HandlerInfo> {
        self.hooks().list()
    }
}
