//! Takes an order from any state to a stored certificate, and queries its renewal window.

use std::time::Duration;

use bramble_cluster::{
    Content, Timestamp,
    acme::{AcmeOrder, Certificate},
};
use bramble_control::acme::wall_clock;
use bramble_planner::certificates;
use instant_acme::{
    Account, CertificateIdentifier, Error, Identifier, NewOrder, Order, OrderStatus,
};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::{
    certificate, challenge,
    failure::{Failure, Kind},
    job::Job,
    session::Session,
    transport::CHECK_DEFAULT,
};

/// The bounds of the interval of renewal information.
pub(super) const CHECK_MAX: Duration = Duration::from_secs(86_400);
const CHECK_MIN: Duration = Duration::from_secs(60);
const NONCE_RETRIES: u32 = 20;
const TRANSIENT_RETRIES: u32 = 2;
const TRANSIENT_DELAY: Duration = Duration::from_secs(1);

/// Makes one attempt and records its outcome. Fails only if a write is not committed.
pub(super) async fn obtain(job: &mut Job) -> Result<(), Failure> {
    job.save().await?;
    let (mut session, mut nonces, mut retries) = (Session::new(job), 0, 0);
    let failure = loop {
        let mut failure = match advance(job, &mut session).await {
            Ok(certificate) => {
                certificates::succeed(&mut job.entry, certificate, wall_clock());
                job.save().await?;
                info!(name = %job.name, "certificate obtained");
                return Ok(());
            }
            Err(failure) => failure,
        };
        failure.retry_after = failure.retry_after.or_else(|| session.transport.error_delay());
        match failure.kind {
            Kind::Rejected => return Err(failure),
            Kind::Expired => {
                job.entry.order = None;
                break failure;
            }
            _ if failure.retry_after.is_some() => break failure,
            Kind::BadNonce if nonces < NONCE_RETRIES => nonces += 1,
            Kind::Transient | Kind::AccountLost if retries < TRANSIENT_RETRIES => {
                if failure.kind == Kind::AccountLost {
                    session.discard_account(job).await?;
                }
                retries += 1;
                sleep(TRANSIENT_DELAY * retries).await;
            }
            _ => break failure,
        }
    };
    warn!(name = %job.name, error = %failure.message, "failed to obtain a certificate");
    certificates::fail(&mut job.entry, failure.message, failure.retry_after, wall_clock());
    job.save().await
}

/// Stores the CA's suggested renewal window if it changed, and returns when to check again.
pub(super) async fn check_renewal(job: &mut Job) -> Result<Timestamp, Failure> {
    let mut session = Session::new(job);
    let delay = match renewal_window(job, &mut session).await {
        Ok((window, delay)) => {
            if let Some(certificate) = &mut job.entry.certificate
                && window.0 < window.1
                && certificate.window.replace(window) != Some(window)
            {
                job.save().await?;
            }
            delay
        }
        Err(failure) => {
            debug!(name = %job.name, reason = %failure.message, "no renewal information");
            session.transport.error_delay().unwrap_or(CHECK_DEFAULT)
        }
    };
    Ok(wall_clock() + delay.clamp(CHECK_MIN, CHECK_MAX))
}

async fn renewal_window(
    job: &Job,
    session: &mut Session,
) -> Result<((Timestamp, Timestamp), Duration), Failure> {
    let identifier = current(job).ok_or_else(|| Failure::new("no authority key identifier"))?;
    let (information, delay) = session.sign_in(job).await?.renewal_info(&identifier).await?;
    let window = [information.suggested_window.start, information.suggested_window.end];
    let [start, end] = window.map(|at| certificate::from_seconds(at.unix_timestamp()));
    Ok(((start, end), delay))
}

/// The certificate that an order replaces.
fn current(job: &Job) -> Option<CertificateIdentifier<'static>> {
    let current = job.entry.certificate.as_ref();
    certificate::identifier(current.filter(|it| it.directory == job.settings.directory)?)
}

async fn advance(job: &mut Job, session: &mut Session) -> Result<Certificate, Failure> {
    let account = session.sign_in(job).await?;
    let (mut order, key) = match resume(job, &account).await? {
        Some(resumed) => resumed,
        None => place(job, session, &account).await?,
    };
    if order.state().status == OrderStatus::Pending {
        challenge::validate(job, session, &mut order).await?;
    }
    if order.state().status == OrderStatus::Ready {
        order.finalize_csr(&certificate::signing_request(&job.name, &key)?).await?;
    }
    session.wait_while(&mut order, OrderStatus::Processing).await?;
    let chain = order.certificate().await?.unwrap_or_default();
    certificate::accept(&job.name, chain, key, &job.settings.directory)
}

/// The stored order, unless the CA reports that it can no longer yield a certificate.
async fn resume(job: &Job, account: &Account) -> Result<Option<(Order, Content)>, Failure> {
    let Some(AcmeOrder { url, key }) = job.entry.order.clone() else { return Ok(None) };
    match account.order(url).await {
        Ok(mut order) => Ok((order.state().status != OrderStatus::Invalid).then_some((order, key))),
        Err(Error::Api(problem)) if matches!(problem.status, Some(401 | 403 | 404 | 410)) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

async fn place(
    job: &mut Job,
    session: &Session,
    account: &Account,
) -> Result<(Order, Content), Failure> {
    let (identifiers, mut replaced) = ([Identifier::Dns(job.name.clone())], current(job));
    let order = loop {
        let (mut request, is_replacement) = (NewOrder::new(&identifiers), replaced.is_some());
        if let Some(replaced) = replaced.take() {
            request = request.replaces(replaced);
        }
        let failure = match account.new_order(&request).await {
            Ok(order) => break order,
            Err(error) => Failure::from(error),
        };
        // The CA may lack ARI, or count the certificate as already replaced.
        let is_refusal = failure.kind == Kind::Final && session.transport.error_delay().is_none();
        if !(is_replacement && is_refusal) {
            return Err(failure);
        }
    };
    let key = certificate::generate_key()?;
    job.entry.order = Some(AcmeOrder { url: order.url().to_owned(), key: key.clone() });
    job.save().await?;
    Ok((order, key))
}
