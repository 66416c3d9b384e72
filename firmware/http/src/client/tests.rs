use std::{error::Error, sync::Arc};

use rustls::{ServerConfig, pki_types::CertificateDer};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::{Client, DownloadError, Redirects};
use crate::{Connector, Proxies};

const OK: &str = "200 OK";

/// Reads one request, responds, and returns the request in lower case.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), status: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let response = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    String::from_utf8(head).unwrap().to_lowercase()
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn tls_server(name: &str) -> (TlsAcceptor, CertificateDer<'static>) {
    let signed = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let certificate = signed.cert.der().clone();
    let key = signed.signing_key.serialize_der().try_into().unwrap();
    let builder = ServerConfig::builder_with_provider(crate::crypto_provider().into());
    let config = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.clone()], key).unwrap();
    (Arc::new(config).into(), certificate)
}

fn proxied(proxy: &str, authorities: &[CertificateDer<'static>]) -> Client {
    let proxy = format!("http://me:secret@{proxy}");
    Client::new(Connector::new(Proxies::new(&proxy, &proxy, "").unwrap(), authorities))
}

fn cause(error: &DownloadError) -> String {
    error.source().unwrap().to_string()
}

#[tokio::test]
async fn a_tunnel_hides_the_proxy_password_from_the_server() {
    let ((listener, proxy), (acceptor, certificate)) = (listen().await, tls_server("2001:db8::1"));
    let serving = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let connect = respond(&mut stream, OK).await;
        (connect, respond(&mut acceptor.accept(stream).await.unwrap(), OK).await)
    };
    let client = proxied(&proxy, &[certificate]);
    let download = client.download("https://[2001:db8::1]:444/a", Redirects::Any);
    let ((connect, request), result) = tokio::join!(serving, download);
    result.unwrap();
    assert!(connect.starts_with("connect [2001:db8::1]:444 http/1.1\r\n"), "{connect}");
    assert!(connect.contains("proxy-authorization: basic "), "{connect}");
    assert!(request.starts_with("get /a ") && !request.contains("authorization"), "{request}");
}

#[tokio::test]
async fn a_forwarding_proxy_gets_the_absolute_url() {
    let (listener, proxy) = listen().await;
    let serving = async { respond(&mut listener.accept().await.unwrap().0, OK).await };
    let client = proxied(&proxy, &[]);
    let (request, result) =
        tokio::join!(serving, client.download("http://host.invalid/a", Redirects::Any));
    result.unwrap();
    assert!(request.starts_with("get http://host.invalid/a "), "{request}");
    assert!(request.contains("proxy-authorization: basic "), "{request}");
}

#[tokio::test]
async fn a_refusal_names_the_proxy() {
    let (listener, proxy) = listen().await;
    let serving = async { respond(&mut listener.accept().await.unwrap().0, "407 No").await };
    let client = proxied(&proxy, &[]);
    let (_, result) = tokio::join!(serving, client.download("https://a.invalid", Redirects::Any));
    let cause = cause(&result.unwrap_err());
    assert!(cause.starts_with(&format!("the proxy http://{proxy}: ")), "{cause}");
    assert!(cause.contains("authorization required"), "{cause}");
}

#[tokio::test]
async fn redirects_are_followed_but_not_from_https_to_http() {
    let ((listener, address), (acceptor, certificate)) = (listen().await, tls_server("127.0.0.1"));
    let serving = async {
        let mut requests = Vec::new();
        for next in ["/b?c".to_owned(), format!("https://{address}/d"), format!("http://{address}")]
        {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let request = respond(&mut stream, &format!("302 Found\r\nLocation: {next}")).await;
            requests.extend(request.split(' ').nth(1).map(str::to_owned));
        }
        requests
    };
    let client = Client::new(Connector::new(Proxies::default(), &[certificate]));
    let url = format!("https://{address}/a");
    let (requests, result) = tokio::join!(serving, client.download(&url, Redirects::NoDowngrade));
    assert_eq!(requests, ["/a", "/b?c", "/d"]);
    assert!(cause(&result.unwrap_err()).ends_with("which is not encrypted"));
}

#[tokio::test]
async fn an_unknown_ca_is_rejected() {
    let ((listener, address), (acceptor, _)) = (listen().await, tls_server("127.0.0.1"));
    let serving = async { acceptor.accept(listener.accept().await.unwrap().0).await.is_ok() };
    let (client, url) = (Client::new(Connector::default()), format!("https://{address}"));
    let (is_accepted, result) = tokio::join!(serving, client.download(&url, Redirects::Any));
    let cause = cause(&result.unwrap_err());
    assert!(!is_accepted && cause.contains("certificate"), "{cause}");
}
