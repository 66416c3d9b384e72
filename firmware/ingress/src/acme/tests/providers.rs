//! The DNS providers' requests, against scripted responses.

use std::sync::{Arc, Mutex};

use bramble_cluster::acme::{AcmeDns, DnsProvider};
use bramble_http::{Client, Connector};
use hyper::Response;
use serde_json::{Value, json};

use super::servers::{self, reply, with};
use crate::acme::{provider::Provider, resolver::Resolver};

const NAME: &str = "_acme-challenge.a.example.test";

/// An expected request line and body, and the response.
type Step = (String, Value, Response<String>);

fn get(path: &str, body: Value) -> Step {
    (format!("GET {path}"), Value::Null, reply(200, body))
}

fn provider(provider: DnsProvider, api: String) -> Provider {
    let dns = AcmeDns { provider, token: b"hunter2".to_vec().into(), api, resolvers: Vec::new() };
    Provider::new(Client::new(Connector::default()), &dns)
}

/// Adds a value twice and removes it twice. A wildcard CNAME record leads to a foreign zone.
async fn add_and_remove(kind: DnsProvider, authorization: &'static str, script: Vec<Step>) {
    let script = Arc::new(Mutex::new(script));
    let remaining = Arc::clone(&script);
    let api = servers::http(move |request| {
        let (line, body, response) = script.lock().unwrap().remove(0);
        assert_eq!(format!("{} {}", request.method(), request.uri()), line);
        assert_eq!(serde_json::from_slice::<Value>(request.body()).unwrap_or_default(), body);
        assert_eq!(request.headers()["authorization"], authorization);
        response
    });
    let provider = provider(kind, api.await);
    let record = provider.locate(&[NAME.to_owned(), "other.test".to_owned()]).await.unwrap();
    for is_present in [true, true, false, false] {
        provider.set(&record, "new", is_present).await.unwrap();
    }
    assert!(remaining.lock().unwrap().is_empty());
}

#[tokio::test]
async fn cloudflare_changes_only_its_own_record() {
    let result = |result: Value| json!({"success": true, "result": result});
    let list = |all| get(&format!("/zones/z/dns_records?type=TXT&name={NAME}"), result(all));
    let foreign = json!({"id": "1", "content": "\"old\""});
    let own = json!({"id": "2", "content": "\"new\""});
    let created = json!({"type": "TXT", "name": NAME, "content": "\"new\"", "ttl": 60});
    let script = vec![
        get("/zones?name=other.test", result(json!([]))),
        get("/zones?name=a.example.test", result(json!([]))),
        get("/zones?name=example.test", result(json!([{"id": "z"}]))),
        list(json!([foreign])),
        ("POST /zones/z/dns_records".into(), created, reply(200, result(json!(own)))),
        list(json!([foreign, own])),
        list(json!([foreign, own])),
        ("DELETE /zones/z/dns_records/2".into(), Value::Null, reply(200, result(json!(own)))),
        list(json!([foreign])),
    ];
    add_and_remove(DnsProvider::Cloudflare, "Bearer hunter2", script).await;
}

#[tokio::test]
async fn desec_keeps_other_values_and_waits_when_throttled() {
    let (path, subname) = ("/domains/example.test/rrsets/", "_acme-challenge.a");
    let set =
        |all: &[&str]| json!([{"subname": subname, "type": "TXT", "ttl": 900, "records": all}]);
    let list = |sets| get(&format!("{path}?type=TXT&subname={subname}"), sets);
    let (own, foreign) = ("\"new\"", "\"old\"");
    let zones = json!([{"name": "example.test", "minimum_ttl": 900}]);
    let script = vec![
        get("/domains/?owns_qname=other.test", json!([])),
        get(&format!("/domains/?owns_qname={NAME}"), zones),
        list(json!([])),
        (format!("PUT {path}"), set(&[own]), with(reply(429, "{}"), "retry-after", "0")),
        (format!("PUT {path}"), set(&[own]), reply(200, "[]")),
        list(set(&[own])),
        list(set(&[own, foreign])),
        (format!("PUT {path}"), set(&[foreign]), reply(200, "[]")),
        list(set(&[foreign])),
    ];
    add_and_remove(DnsProvider::Desec, "Token hunter2", script).await;
}

#[tokio::test]
async fn errors_name_a_next_step_and_never_the_token() {
    let echo = servers::http(|request| reply(403, json!({"detail": format!("{request:?}")}))).await;
    let refusal = servers::http(|_| reply(200, "KO")).await;
    let huge = servers::http(|_| reply(200, "OK".repeat(200_000))).await;
    for api in [echo.replace("http:", "https:"), echo, refusal, huge] {
        for kind in DnsProvider::ALL {
            let provider = provider(kind, api.clone());
            let message = match provider.locate(&["a.b.duckdns.org".to_owned()]).await {
                Ok(record) => provider.set(&record, "new", true).await.unwrap_err().message,
                Err(failure) => failure.message,
            };
            assert!(message.contains("; check") && !message.contains("hunter2"), "{message}");
        }
    }
}

#[tokio::test]
async fn the_resolver_follows_aliases_and_finds_the_zones_servers() {
    let server = servers::dns(|question| {
        let value = match question {
            "CNAME a.test" => "B.test",
            "CNAME b.test" => "c.test",
            "CNAME loop.test" => "loop.test",
            "CNAME query.test" => "a&clear=true.test",
            "NS example.test" | "NS test" => "ns.test",
            "A ns.test" => "127.0.0.9",
            _ => return None,
        };
        Some(value.to_owned())
    });
    let resolver = Resolver::new(&[server.await]).await;
    assert_eq!(resolver.aliases("a.test".into()).await.unwrap(), ["a.test", "b.test", "c.test"]);
    for name in ["loop.test", "query.test"] {
        assert!(resolver.aliases(name.into()).await.unwrap_err().message.contains("CNAME"));
    }
    assert_eq!(resolver.name_servers(NAME).await[0].to_string(), "127.0.0.9:53");
    assert!(resolver.name_servers("a.test").await.is_empty());
}

#[tokio::test]
async fn a_failed_alias_lookup_continues_with_the_plain_name() {
    const RESPONSE_WITH_SERVFAIL: [u8; 2] = [0x81, 0x82];
    let server = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let resolver = Resolver::new(&[server.local_addr().unwrap()]).await;
    let fail = async {
        let mut message = [0; 512];
        let (length, client) = server.recv_from(&mut message).await.unwrap();
        message[2..4].copy_from_slice(&RESPONSE_WITH_SERVFAIL);
        server.send_to(&message[..length], client).await.unwrap();
    };
    let (aliases, ()) = tokio::join!(resolver.aliases("a.test".into()), fail);
    assert_eq!(aliases.unwrap(), ["a.test"]);
}
