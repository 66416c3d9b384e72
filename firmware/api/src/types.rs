//! The JSON of the nouns, by name.

pub use crate::{
    access::json as access,
    diagnostics::json as diagnostics,
    documents::json as document,
    images::json as image,
    json::{InvalidField, Version},
    live::json as live,
    networks::{attachment, json as network},
    nodes::json as node,
    os::json as os,
    rehearsal::json as rehearsal,
    services::{
        container, document as document_reference, endpoint, json as service, mount, task_spec,
    },
    stacks::json as stack,
    swarm::json as swarm,
    tasks::json as task,
    trace::json as trace,
    volumes::listed as volume,
    why::json as why,
};
