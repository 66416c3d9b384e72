//! DNS queries and responses (RFC 1035; EDNS is RFC 6891).

use std::net::IpAddr;

use domain::{
    base::{
        Message, MessageBuilder, Name, ParsedName, StaticCompressor, Ttl,
        iana::{Class, Opcode, Rcode},
        message_builder::{AnswerBuilder, PushError},
    },
    rdata::{A, Aaaa, Ptr},
};

use super::answer::{Question, Record};

/// Maximum query size: one question plus options.
pub(super) const QUERY_BYTES_MAX: usize = 4_096;
/// The UDP response size that every client accepts.
const RESPONSE_BYTES: usize = 512;
/// Maximum UDP response size, whatever the client advertises.
const RESPONSE_BYTES_MAX: usize = 4_096;
/// The size of an OPT record without options.
const OPT_BYTES: usize = 11;
/// The offset of the question, after the header.
const QUESTION_OFFSET: usize = 12;

/// The transport of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    /// Oversized responses are truncated, and the client retries over TCP.
    Udp,
    /// Each message has a length prefix.
    Tcp,
}

/// A message with one question.
#[derive(Debug, Clone)]
pub(super) struct Query {
    message: Message<Vec<u8>>,
    /// The end offset of the question.
    end: usize,
}

impl Query {
    /// Parses a query. Returns `None` for anything else, which gets no response.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > QUERY_BYTES_MAX {
            return None;
        }
        let message = Message::from_octets(bytes.to_vec()).ok()?;
        let is_valid = !message.header().qr()
            && message.sole_question().is_ok_and(|question| !question.qname().is_compressed());
        let end = question_end(&message);
        is_valid.then_some(Self { message, end })
    }

    /// The question, if this is a standard query of class IN or ANY.
    pub(super) fn question(&self) -> Option<Question> {
        let question = self.message.sole_question().ok()?;
        let is_standard = self.message.header().opcode() == Opcode::QUERY
            && [Class::IN, Class::ANY].contains(&question.qclass());
        let name = question.qname().to_string();
        is_standard.then(|| Question { name, kind: question.qtype() })
    }

    /// A copy of the query with another message ID.
    pub(super) fn with_id(&self, id: u16) -> Message<Vec<u8>> {
        let mut message = self.message.clone();
        message.header_mut().set_id(id);
        message
    }

    /// Rewrites a resolver's response to [`Query::with_id`] for the original client. Returns
    /// `None` if it does not match.
    pub(super) fn accept_response(&self, id: u16, response: Vec<u8>) -> Option<RelayedResponse> {
        let mut response = Message::from_octets(response).ok()?;
        let header = response.header();
        // Some resolvers omit the question from error responses.
        let is_bare = response.header_counts().qdcount() == 0 && header.rcode() != Rcode::NOERROR;
        let has_same_question = response.question() == self.message.question()
            && question_end(&response) == self.end
            && response.header_counts().qdcount() == 1;
        if !header.qr() || header.id() != id || !(is_bare || has_same_question) {
            return None;
        }
        response.header_mut().set_id(self.message.header().id());
        let has_records = response.header_counts().ancount() > 0;
        let mut bytes = response.into_octets();
        if has_same_question {
            // Some resolvers change the case of the name.
            bytes[QUESTION_OFFSET..self.end]
                .copy_from_slice(&self.message.as_slice()[QUESTION_OFFSET..self.end]);
        }
        Some(RelayedResponse { bytes, code: header.rcode(), has_records })
    }

    /// Builds a response with as many records as fit, setting the TC flag if any are omitted.
    pub(super) fn answer(&self, code: Rcode, records: &[Record], transport: Transport) -> Vec<u8> {
        let request = self.message.opt();
        let size = match (transport, &request) {
            (Transport::Tcp, _) => usize::from(u16::MAX),
            (Transport::Udp, None) => RESPONSE_BYTES,
            (Transport::Udp, Some(opt)) => {
                usize::from(opt.udp_payload_size()).clamp(RESPONSE_BYTES, RESPONSE_BYTES_MAX)
            }
        };
        let target = StaticCompressor::new(Vec::new());
        let Ok(builder) = MessageBuilder::from_target(target);
        let mut builder = builder.start_error(&self.message, code);
        builder.header_mut().set_ra(true);
        // The builder's limit is exclusive.
        builder.set_push_limit(size + 1 - OPT_BYTES);
        if let Ok(question) = self.message.sole_question() {
            let mut records = records.iter();
            if records.any(|record| push(&mut builder, question.qname(), record).is_err()) {
                builder.header_mut().set_tc(true);
            }
        }
        builder.clear_push_limit();
        let mut builder = builder.additional();
        if request.is_some() {
            let size = u16::try_from(QUERY_BYTES_MAX).unwrap_or(u16::MAX);
            // Cannot fail, because space was reserved above.
            let _ = builder.opt(|opt| {
                opt.set_udp_payload_size(size);
                Ok(())
            });
        }
        builder.finish().into_target()
    }
}

/// A resolver's response, rewritten for the client.
#[derive(Debug)]
pub(super) struct RelayedResponse {
    pub(super) bytes: Vec<u8>,
    pub(super) code: Rcode,
    pub(super) has_records: bool,
}

fn question_end(message: &Message<Vec<u8>>) -> usize {
    let mut questions = message.question();
    let _ = questions.next();
    questions.pos()
}

/// Appends a record with a TTL of zero, because it can change at any time.
fn push(
    builder: &mut AnswerBuilder<StaticCompressor<Vec<u8>>>,
    name: &ParsedName<&[u8]>,
    record: &Record,
) -> Result<(), PushError> {
    match record {
        Record::Address(IpAddr::V4(ip)) => builder.push((name, Ttl::ZERO, A::new(*ip))),
        Record::Address(IpAddr::V6(ip)) => builder.push((name, Ttl::ZERO, Aaaa::new(*ip))),
        Record::Name(text) => match text.parse::<Name<Vec<u8>>>() {
            Ok(target) => builder.push((name, Ttl::ZERO, Ptr::new(target))),
            // Cannot happen: names in the cluster are short and plain.
            Err(_) => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests;
