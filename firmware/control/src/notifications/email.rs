//! Submits a message to a mail server. A login is never sent without TLS.

use std::time::Duration;

use bramble_cluster::notifications::Channel;
use bramble_http::{Connector, Origin};
use mail_send::{
    Credentials, Error, SmtpClient,
    mail_builder::{MessageBuilder, headers::raw::Raw},
    smtp::AssertReply,
};
use smtp_proto::EXT_START_TLS;
use tokio::io::{AsyncRead, AsyncWrite};

use super::payload::Payload;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
const CLIENT_NAME: &str = "bramble.local";

pub(super) async fn send(
    connector: &Connector,
    server: &Origin,
    channel: &Channel,
    payload: &Payload,
) -> Result<(), Error> {
    let stream = bramble_http::connect(&server.host, server.port).await?;
    let (mut plain, tls) =
        (SmtpClient { stream, timeout: COMMAND_TIMEOUT }, connector.tls().into());
    let mut client = if server.is_secure {
        let mut client = plain.into_tls(&tls, &server.host).await?;
        client.read().await?.assert_positive_completion()?;
        client
    } else {
        plain.read().await?.assert_positive_completion()?;
        if plain.ehlo(CLIENT_NAME).await?.has_capability(EXT_START_TLS) {
            plain.start_tls(&tls, &server.host).await?
        } else if channel.username.is_empty() && channel.ca.is_empty() {
            return submit(plain, channel, payload).await;
        } else {
            return Err(Error::MissingStartTls);
        }
    };
    let capabilities = client.ehlo(CLIENT_NAME).await?;
    if !channel.username.is_empty() {
        let (username, secret) = (channel.username.clone(), channel.password.clone());
        client.authenticate(Credentials::Plain { username, secret }, capabilities).await?;
    }
    submit(client, channel, payload).await
}

/// Whether the enhanced status code (RFC 3463) blames the message's content or size.
pub(super) fn is_about_content(error: &Error) -> bool {
    matches!(error, Error::UnexpectedReply(reply) if matches!(reply.esc, [5, 6, _] | [5, 3, 4]))
}

/// The cause of a failure, for the administrator.
pub(super) fn describe(error: Error) -> String {
    match error {
        Error::Io(error) => format!("cannot reach the server: {error}"),
        Error::AuthenticationFailed(reply) => {
            format!("the server refused the login: {} {}", reply.code, reply.message)
        }
        Error::UnexpectedReply(reply) => {
            format!("the server returned {} {}", reply.code, reply.message)
        }
        Error::MissingStartTls => "the server offers no STARTTLS, so nothing was sent".to_owned(),
        other => other.to_string(),
    }
}

async fn submit<T: AsyncRead + AsyncWrite + Unpin>(
    mut client: SmtpClient<T>,
    channel: &Channel,
    payload: &Payload,
) -> Result<(), Error> {
    let domain = channel.from.rsplit('@').next().unwrap_or(CLIENT_NAME);
    let message = MessageBuilder::new()
        .from(("Bramble", channel.from.as_str()))
        .to(channel.to.clone())
        .subject(payload.title.as_str())
        .message_id(format!("bramble-{}@{domain}", payload.id))
        .header("Auto-Submitted", Raw::new("auto-generated"))
        .text_body(format!("{}\n\n{}\n", payload.message, payload.url));
    client.send(message).await?;
    // The server has accepted the message, so a failure from here on must not repeat it.
    client.timeout = QUIT_TIMEOUT;
    let _ = client.quit().await;
    Ok(())
}
