//! The account at the CA, and requests that wait for the CA.

use std::time::Duration;

use bramble_cluster::acme::{AcmeAccount, AcmeChange};
use instant_acme::{Account, NewAccount, Order, OrderStatus};
use tokio::time::{Instant, sleep};

use super::{
    failure::{Failure, Kind},
    job::Job,
    transport::Transport,
};

const POLL_MIN: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(5);
const POLL_TIMEOUT: Duration = Duration::from_secs(120);

/// One job's session with the CA.
pub(super) struct Session {
    pub(super) transport: Transport,
    /// The URL of the account in use.
    account: Option<String>,
}

impl Session {
    pub(super) fn new(job: &Job) -> Self {
        Self { transport: Transport::new(job.client()), account: None }
    }

    /// Loads the stored account or registers one, and updates its contact address.
    pub(super) async fn sign_in(&mut self, job: &Job) -> Result<Account, Failure> {
        let (directory, email) = (job.settings.directory.clone(), job.settings.email.clone());
        self.transport.open(&directory).await?;
        let _registering = job.lock("account").await;
        let stored = job.state().acme().and_then(|acme| acme.account.clone());
        self.account = stored.as_ref().map(|account| account.url.clone());
        let address = format!("mailto:{email}");
        let contact = if email.is_empty() { Vec::new() } else { vec![address.as_str()] };
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, key) = match stored {
            Some(stored) => {
                let key = stored.key.to_vec().into();
                let account = builder.from_parts(stored.url, key, directory).await?;
                if stored.email == email {
                    return Ok(account);
                }
                account.update_contacts(&contact).await?;
                (account, stored.key)
            }
            None => {
                let request = NewAccount {
                    contact: &contact,
                    terms_of_service_agreed: true,
                    only_return_existing: false,
                };
                let (account, credentials) = builder.create(&request, directory, None).await?;
                (account, credentials.private_key().secret_pkcs8_der().to_vec().into())
            }
        };
        let stored = AcmeAccount { url: account.id().to_owned(), key, email };
        let previous = self.account.replace(stored.url.clone());
        job.commit(AcmeChange::SetAccount { previous, account: Some(stored) }).await?;
        Ok(account)
    }

    /// Discards an account that the CA no longer accepts.
    pub(super) async fn discard_account(&mut self, job: &Job) -> Result<(), Failure> {
        job.commit(AcmeChange::SetAccount { previous: self.account.take(), account: None }).await
    }

    /// Polls an order until it leaves `status`.
    pub(super) async fn wait_while(
        &self,
        order: &mut Order,
        status: OrderStatus,
    ) -> Result<(), Failure> {
        let (deadline, mut interval) = (Instant::now() + POLL_TIMEOUT, POLL_MIN);
        while order.state().status == status {
            let retry_after = self.transport.delay();
            let delay = interval.max(retry_after.unwrap_or_default());
            if Instant::now() + delay > deadline {
                let failure = Failure::new("the CA is still processing the order");
                return Err(Failure { retry_after, ..failure.advise("wait for the retry") });
            }
            sleep(delay).await;
            interval = (interval * 2).min(POLL_MAX);
            match order.refresh().await.map_err(Failure::from) {
                Err(failure) if failure.kind != Kind::BadNonce => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }
}
