pub(crate) mod connections;
pub(crate) mod disconnect;
pub(crate) mod guard;
pub(crate) mod offload;
pub(crate) mod page;
pub(crate) mod slots;
