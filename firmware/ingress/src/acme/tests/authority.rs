//! A CA with renewal information, and a DuckDNS domain that it validates against.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use hyper::{Request, Response};
use rcgen::{CertificateParams, CertificateSigningRequestParams, Issuer, KeyPair};
use serde_json::{Value, json};

use super::servers::{reply, with};

#[derive(Default)]
pub(super) struct Authority {
    pub(super) accounts: usize,
    pub(super) orders: Vec<Order>,
    pub(super) issued: usize,
    pub(super) window: Value,
    /// The domain's one TXT value.
    pub(super) text: String,
    /// The TXT value at each validation.
    pub(super) validated: Vec<String>,
    /// How many queries still miss the TXT value.
    pub(super) lag: usize,
    /// Responses that replace the next ones of a resource.
    pub(super) faults: Vec<(&'static str, Response<String>)>,
    pub(super) date: Option<&'static str>,
}

pub(super) struct Order {
    pub(super) request: Value,
    status: &'static str,
    chain: String,
}

pub(super) fn problem(status: u16, code: &str) -> Response<String> {
    reply(status, json!({"type": format!("urn:ietf:params:acme:error:{code}"), "detail": code}))
}

impl Authority {
    pub(super) fn handle(&mut self, request: &Request<Bytes>) -> Response<String> {
        let path = &request.uri().path()[1..];
        let (resource, id) = path.split_once('/').unwrap_or((path, ""));
        let mut response = match self.faults.iter().position(|it| it.0 == resource) {
            Some(index) => self.faults.remove(index).1,
            None => self.respond(request, resource, id.parse().unwrap_or(self.orders.len())),
        };
        if let Some(date) = self.date {
            response = with(response, "date", date);
        }
        with(response, "replay-nonce", "nonce")
    }

    pub(super) fn resolve(&mut self, question: &str) -> Option<String> {
        if question != "TXT home.duckdns.org" {
            return question.starts_with("CNAME _acme").then(|| "home.duckdns.org".to_owned());
        }
        self.lag = self.lag.saturating_sub(1);
        (self.lag == 0).then(|| self.text.clone())
    }

    fn respond(&mut self, request: &Request<Bytes>, resource: &str, id: usize) -> Response<String> {
        let host = request.headers()["host"].to_str().unwrap();
        let url = |resource: &str| format!("http://{host}/{resource}/{id}");
        let signed: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let payload: Value =
            serde_json::from_slice(&decode(&signed["payload"])).unwrap_or_default();
        let challenge = json!({
            "type": "dns-01", "url": url("challenge"), "token": id.to_string(), "status": "pending",
        });
        match resource {
            "directory" => {
                let names = ["newNonce", "newAccount", "newOrder", "renewalInfo"];
                let urls = names.map(|name| (name, format!("http://{host}/{name}")));
                return reply(200, json!(BTreeMap::from(urls)));
            }
            "update" => return self.update(request.uri().query().unwrap()),
            "newNonce" => return reply(200, ""),
            "renewalInfo" => return reply(200, json!({"suggestedWindow": self.window})),
            "newAccount" => {
                self.accounts += 1;
                return with(reply(201, "{}"), "location", &url("account"));
            }
            "authorization" => {
                let name = &self.orders[id].request["identifiers"][0];
                let body =
                    json!({"identifier": name, "status": "pending", "challenges": [challenge]});
                return reply(200, body);
            }
            "challenge" => {
                let is_visible = self.lag == 0 && !self.text.is_empty();
                self.orders[id].status = if is_visible { "ready" } else { "invalid" };
                self.validated.push(self.text.clone());
                return reply(200, challenge);
            }
            "certificate" => return reply(200, &self.orders[id].chain),
            "newOrder" => self.orders.push(Order {
                request: payload,
                status: "pending",
                chain: String::new(),
            }),
            "finalize" => {
                self.issued += 1;
                self.orders[id].status = "valid";
                self.orders[id].chain = sign(decode(&payload["csr"]));
            }
            other => assert_eq!(other, "order"),
        }
        let order = json!({
            "status": self.orders[id].status, "replaces": self.orders[id].request["replaces"],
            "authorizations": [url("authorization")],
            "finalize": url("finalize"), "certificate": url("certificate"),
        });
        with(reply(200, order), "location", &url("order"))
    }

    fn update(&mut self, query: &str) -> Response<String> {
        let query: BTreeMap<_, _> = query.split('&').filter_map(|it| it.split_once('=')).collect();
        assert_eq!((query["domains"], query["token"]), ("home", "hunter2"));
        assert_eq!(query["txt"].len(), 43);
        self.text = if query["clear"] == "true" { "" } else { query["txt"] }.to_owned();
        reply(200, "OK")
    }
}

pub(super) fn sign(request: Vec<u8>) -> String {
    let mut request = CertificateSigningRequestParams::from_der(&request.into()).unwrap();
    request.params.use_authority_key_identifier_extension = true;
    let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
    request.signed_by(&issuer).unwrap().pem()
}

fn decode(value: &Value) -> Vec<u8> {
    BASE64_URL_SAFE_NO_PAD.decode(value.as_str().unwrap_or("")).unwrap()
}
