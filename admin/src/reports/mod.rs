pub(crate) mod checkup;
pub(crate) mod encode;
pub(crate) mod instances;
pub(crate) mod peers;
pub(crate) mod quorum;
pub(crate) mod traffic;
