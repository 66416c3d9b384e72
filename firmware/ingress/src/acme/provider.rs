//! Creates and removes TXT records at Cloudflare, deSEC and DuckDNS.
//!
//! Both operations can be repeated, and leave the name's other values alone. The exception is
//! DuckDNS, which has one value for a domain and all its subdomains.

use std::time::Duration;

use bramble_cluster::acme::{AcmeDns, DnsProvider};
use bramble_http::Client;
use bytes::Bytes;
use hyper::{
    Method, Request, Response, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    failure::{Failure, Kind, excerpt},
    transport::{exchange, retry_after},
};

const THROTTLED_RETRIES: u32 = 8;
const THROTTLED_DELAY_MAX: Duration = Duration::from_secs(90);
const TTL: u64 = 60;

/// A DNS provider's API.
pub(super) struct Provider {
    client: Client,
    kind: DnsProvider,
    base: String,
    token: String,
}

/// The location of a TXT record at the provider.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) name: String,
    /// The key of the lock that serializes jobs on this record.
    pub(super) resource: String,
    /// The zone, as the API names it.
    zone: String,
    ttl: u64,
}

impl Provider {
    pub(super) fn new(client: Client, dns: &AcmeDns) -> Self {
        let base = match dns.provider {
            _ if !dns.api.is_empty() => dns.api.trim_end_matches('/'),
            DnsProvider::Cloudflare => "https://api.cloudflare.com/client/v4",
            DnsProvider::Desec => "https://desec.io/api/v1",
            DnsProvider::DuckDns => "https://www.duckdns.org",
        };
        let token = String::from_utf8_lossy(&dns.token).into_owned();
        Self { client, kind: dns.provider, base: base.to_owned(), token }
    }

    /// The last name of a CNAME chain that the provider hosts. A wildcard CNAME record can lead
    /// elsewhere without being a delegation.
    pub(super) async fn locate(&self, aliases: &[String]) -> Result<Record, Failure> {
        for name in aliases.iter().rev() {
            let zone = match self.kind {
                DnsProvider::Cloudflare => self.cloudflare_zone(name).await?,
                DnsProvider::Desec => self.desec_zone(name).await?,
                DnsProvider::DuckDns => duckdns_zone(name),
            };
            if let Some((zone, ttl)) = zone {
                let shared = if self.kind == DnsProvider::DuckDns { &zone } else { name };
                let resource = format!("TXT {shared}");
                return Ok(Record { name: name.clone(), resource, zone, ttl });
            }
        }
        Err(self.failure(&format!("no zone contains {}", aliases.join(" or "))).advise(
            "give the token access to the zone, or delegate the name to one with a CNAME record",
        ))
    }

    /// Adds or removes one value.
    pub(super) async fn set(
        &self,
        record: &Record,
        value: &str,
        is_present: bool,
    ) -> Result<(), Failure> {
        match self.kind {
            DnsProvider::Cloudflare => self.set_cloudflare(record, value, is_present).await,
            DnsProvider::Desec => self.set_desec(record, value, is_present).await,
            DnsProvider::DuckDns => self.set_duckdns(record, value, is_present).await,
        }
    }

    async fn cloudflare_zone(&self, mut name: &str) -> Result<Option<(String, u64)>, Failure> {
        while let Some((_, parent)) = name.split_once('.') {
            if !name.starts_with('_') {
                let zones = self.call(Method::GET, &format!("/zones?name={name}"), None).await?;
                if let Some(id) = zones["result"][0]["id"].as_str() {
                    return Ok(Some((id.to_owned(), TTL)));
                }
            }
            name = parent;
        }
        Ok(None)
    }

    async fn set_cloudflare(
        &self,
        Record { name, zone, ttl, .. }: &Record,
        value: &str,
        is_present: bool,
    ) -> Result<(), Failure> {
        let (path, quoted) = (format!("/zones/{zone}/dns_records"), format!("\"{value}\""));
        let all = self.call(Method::GET, &format!("{path}?type=TXT&name={name}"), None).await?;
        let own = list(&all["result"])
            .iter()
            .find(|it| it["content"] == quoted || it["content"] == value);
        match (own.and_then(|it| it["id"].as_str()), is_present) {
            (None, true) => {
                let body = json!({"type": "TXT", "name": name, "content": quoted, "ttl": ttl});
                self.call(Method::POST, &path, Some(body)).await.map(drop)
            }
            (Some(id), false) => {
                self.call(Method::DELETE, &format!("{path}/{id}"), None).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    async fn desec_zone(&self, name: &str) -> Result<Option<(String, u64)>, Failure> {
        let zones = self.call(Method::GET, &format!("/domains/?owns_qname={name}"), None).await?;
        let ttl = zones[0]["minimum_ttl"].as_u64().unwrap_or(3_600);
        Ok(zones[0]["name"].as_str().map(|zone| (zone.to_owned(), ttl)))
    }

    async fn set_desec(
        &self,
        Record { name, zone, ttl, .. }: &Record,
        value: &str,
        is_present: bool,
    ) -> Result<(), Failure> {
        let subname = name.strip_suffix(zone.as_str()).unwrap_or(name).trim_end_matches('.');
        let (path, quoted) = (format!("/domains/{zone}/rrsets/"), json!(format!("\"{value}\"")));
        let query = format!("{path}?type=TXT&subname={subname}");
        let sets = self.call(Method::GET, &query, None).await?;
        let mut records = list(&sets[0]["records"]).to_vec();
        if records.contains(&quoted) == is_present {
            return Ok(());
        }
        records.retain(|record| *record != quoted);
        records.extend(is_present.then_some(quoted));
        let ttl = sets[0]["ttl"].as_u64().unwrap_or(*ttl);
        // An empty list deletes the record set.
        let body = json!([{"subname": subname, "type": "TXT", "ttl": ttl, "records": records}]);
        self.call(Method::PUT, &path, Some(body)).await.map(drop)
    }

    async fn set_duckdns(
        &self,
        Record { zone, .. }: &Record,
        value: &str,
        is_present: bool,
    ) -> Result<(), Failure> {
        // Without `txt`, `clear` would remove the domain's IP addresses.
        let (token, clear) = (&self.token, !is_present);
        let path = format!("/update?domains={zone}&token={token}&txt={value}&clear={clear}");
        match self.send(Method::GET, &path, Bytes::new()).await?.body().starts_with(b"OK") {
            true => Ok(()),
            false => Err(self
                .failure(&format!("the update of {zone}.duckdns.org was refused"))
                .advise("check the token, and that its account has this domain")),
        }
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let response = self.send(method, path, body).await?;
        let status = response.status();
        match serde_json::from_slice::<Value>(response.body()) {
            _ if status == StatusCode::NO_CONTENT => Ok(Value::Null),
            Ok(body) if status.is_success() && body["success"] != false => Ok(body),
            Ok(body) => {
                let known =
                    body["errors"][0]["message"].as_str().or_else(|| body["detail"].as_str());
                let detail = known.map_or_else(|| body.to_string(), str::to_owned);
                Err(self
                    .failure(&format!("status {status}: {detail}"))
                    .advise("check that the token is valid and may edit the zone's records"))
            }
            Err(_) => Err(self
                .failure(&format!("invalid response with status {status}"))
                .advise("check the URL of its API")),
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Failure> {
        let request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        let token = &self.token;
        let request = match self.kind {
            DnsProvider::Cloudflare => request.header(AUTHORIZATION, format!("Bearer {token}")),
            DnsProvider::Desec => request.header(AUTHORIZATION, format!("Token {token}")),
            DnsProvider::DuckDns => request,
        };
        let request = request.header(CONTENT_TYPE, "application/json").body(body);
        let request = request.map_err(|error| self.failure(&error.to_string()))?;
        let unavailable = |cause: String| {
            let advice = "check the leader's internet access and the provider's status";
            self.failure(&cause).advise(advice).of_kind(Kind::Transient)
        };
        let mut delay = Duration::ZERO;
        for _ in 0..THROTTLED_RETRIES {
            sleep(delay).await;
            let response = exchange(&self.client, request.clone()).await;
            let response = response.map_err(|error| unavailable(error.to_string()))?;
            if response.status().is_server_error() {
                return Err(unavailable(format!("status {}", response.status())));
            }
            if response.status() != StatusCode::TOO_MANY_REQUESTS {
                return Ok(response);
            }
            delay = retry_after(&response).unwrap_or(THROTTLED_DELAY_MAX);
            if delay >= THROTTLED_DELAY_MAX {
                break;
            }
        }
        let failure = self.failure("too many requests").advise("wait for the automatic retry");
        Err(Failure { retry_after: Some(delay), ..failure })
    }

    /// Every error passes through here, because a response may repeat the token.
    fn failure(&self, cause: &str) -> Failure {
        let cause = excerpt(&cause.replace(&self.token, "[token]"));
        Failure::new(format!("DNS provider {}: {cause}", self.kind.name()))
    }
}

fn duckdns_zone(name: &str) -> Option<(String, u64)> {
    Some((name.strip_suffix(".duckdns.org")?.rsplit('.').next()?.to_owned(), TTL))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
