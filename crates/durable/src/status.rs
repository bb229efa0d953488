//! The HTTP status of an application's error. It is in this crate so that a kind compiles without the gateway.

/// An error in a reply that the gateway sends with a status other than 200, on routes that have `Endpoint::statuses`.
///
/// ```
/// use process_hub_durable::HttpStatus;
///
/// enum OrderError {
///     Paid,
///     NoSuchItem(String),
/// }
///
/// impl HttpStatus for OrderError {
///     const STATUSES: &'static [u16] = &[409, 422];
///
///     fn status(&self) -> u16 {
///         if matches!(self, Self::Paid) { 409 } else { 422 }
///     }
/// }
/// ```
pub trait HttpStatus {
    /// The results of [`HttpStatus::status`], for the OpenAPI document. Each is between 400 and 599.
    const STATUSES: &'static [u16] = &[422];

    /// The status of this error. Default: the first of [`HttpStatus::STATUSES`].
    fn status(&self) -> u16 {
        Self::STATUSES.first().copied().unwrap_or(422)
    }
}
