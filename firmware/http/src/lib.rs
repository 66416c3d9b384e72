//! The HTTP client for servers outside the cluster: registries, token services and downloads.
//!
//! It is hyper-util's pooled HTTP/1.1 client with rustls. This crate adds the trusted CAs, proxy
//! selection and timeouts. It sends no credentials except a proxy's, and those only to the proxy.
//! Response bodies are not limited here; each caller bounds their size. The crate is portable.
//!
//! Clients of other protocols share its name resolution, TCP connector and certificate checks.

#![forbid(unsafe_code)]

mod client;
mod connector;
mod origin;
mod proxy;
mod resolver;
mod tcp;
mod tls;

pub use client::{Body, Client, DownloadError, Redirects, SendError, full_body};
pub use connector::Connector;
pub use origin::Origin;
pub use proxy::{ParseProxyError, Proxies};
pub use resolver::{resolve, resolve_blocking, resolve_multicast};
pub use tcp::connect;
pub use tls::{crypto_provider, tls_config, unverified_config};
