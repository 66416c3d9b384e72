//! The error of a netlink request.

/// A netlink request failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}")]
pub struct KernelError {
    action: String,
    #[source]
    source: nlink::netlink::Error,
}

/// Attaches the failed action, such as "list the routes", to an error.
pub(crate) fn failed_to(
    action: impl Into<String>,
) -> impl Fn(nlink::netlink::Error) -> KernelError {
    let action = action.into();
    move |source| KernelError { action: action.clone(), source }
}
