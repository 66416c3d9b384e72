use bramble_cluster::{Lan, NodeDescription, ServiceId, ingress::Route};
use serde_json::{Value, json};

use super::{Configuration, Site, delay_stream_close};

/// A public and a private site that share a certificate, and a private one without.
fn render(token: &str) -> Value {
    let site = |host: &str, is_public| Site {
        route: Route { host: host.to_owned(), port: 80, service: ServiceId::default(), is_public },
        upstream: ([240, 0, 0, 1], 80).into(),
        is_gated: false,
        has_tls_upstream: false,
        url: format!("https://{host}:8443"),
        certificate: host.ends_with("org").then(|| ("chain".to_owned(), "key".to_owned())),
    };
    let node = NodeDescription { gateways: vec![[10, 0, 0, 1].into()], ..Default::default() };
    let sites = vec![site("blog.org", true), site("vault.org", false), site("wiki.local", false)];
    let challenges = vec![["vault.org", token, "proof"].map(str::to_owned)];
    Configuration { sites, challenges, lan: Lan::new([&node], &[]), proxies: Vec::new() }.render()
}

fn routes(configuration: &Value, server: &str) -> Vec<Value> {
    configuration["apps"]["http"]["servers"][server]["routes"].as_array().unwrap().clone()
}

#[test]
fn private_routes_and_the_dashboard_exist_only_behind_the_source_matcher() {
    for (server, challenges) in [("http", 1), ("https", 0)] {
        let mut open = routes(&render("token"), server).split_off(challenges);
        let guarded = open.remove(2);
        assert_eq!(guarded["match"][0]["remote_ip"]["ranges"][0], "10.0.0.0/8");
        assert_eq!(guarded["match"][0]["not"], json!([{"remote_ip": {"ranges": ["10.0.0.1"]}}]));
        let (open, guarded) = (Value::from(open).to_string(), guarded.to_string());
        assert!(open.contains("blog.org"));
        for private in ["vault.org", "wiki.local", "http.sock"] {
            assert!(guarded.contains(private) && !open.contains(private), "{private}");
        }
    }
}

#[test]
fn tokens_come_first_and_only_sites_with_a_certificate_redirect() {
    let configuration = render("token");
    let plain = routes(&configuration, "http");
    assert_eq!(plain[0]["handle"][0]["body"], "proof");
    let location = &plain[2]["handle"][0]["headers"]["Location"][0];
    assert_eq!(location, "https://blog.org:8443{http.request.uri}");
    assert_eq!(plain[3]["handle"][0]["routes"][1]["handle"][0]["handler"], "reverse_proxy");
    let loaded = &configuration["apps"]["tls"]["certificates"]["load_pem"];
    assert_eq!(*loaded, json!([{"certificate": "chain", "key": "key"}]));
}

#[test]
fn a_token_cannot_be_a_placeholder_or_a_pattern() {
    for token in ["{env.HOME}", "*", "a/b"] {
        assert!(!render(token).to_string().contains("acme-challenge"), "{token}");
    }
}

#[test]
fn every_proxy_handler_gets_the_stream_delay() {
    let mut configuration = render("token");
    assert!(!configuration.to_string().contains("stream_close_delay"));
    delay_stream_close(&mut configuration);
    let text = configuration.to_string();
    assert_eq!(text.matches("stream_close_delay").count(), text.matches("upstreams").count());
}
