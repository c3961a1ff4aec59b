//! Converts the replicated state to and from the parts of a snapshot.
//!
//! On disk, all parts are variants of one enum, but two Rust types share its variants: [`Part`] has those of
//! this library, and [`ApplicationPart`] has the one that contains the application's type. So only the latter
//! is compiled for each state machine. At level 0 (see `level.rs`) and without an archive, a snapshot uses
//! only the first three variants, which every release can read.
#![allow(unreachable_pub, reason = "the default of a public type parameter names these types")]

use alloc::collections::BTreeMap;
use alloc::vec::{self, Vec};

use serde::{Deserialize, Serialize};

use super::application::{Application, Retainable};
use super::applier::AppliedState;
use super::archive::Sealed;
use super::codec::{PartSource, encoding_at};
use super::digest::ResponseHash;
use super::disk::FilePart;
use super::disk::contents::Content;
use super::session::Session;
use super::sessions::Sessions;
use super::{Data, Encoded, Rules, SessionId, SessionLimits};
use crate::machine::Never;
use crate::versions::CHECKS_LEVEL;
use crate::wire::{self, EncodeError, Encoding};

/// The first bytes of a [`Part::Session`] in postcard.
const SESSION_TAG: [u8; 2] = [wire::VERSION, 1];

/// A part of a snapshot. Don't rename the variants or their fields: self-describing snapshots contain the
/// names.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Part {
    /// The version: always the first part.
    Version(u32),
    /// A session.
    Session(SessionId, StoredSession),
    /// A placeholder for the variant that [`ApplicationPart`] encodes.
    Application(Never),
    /// The rules. They precede the sessions.
    Rules(Rules),
    /// This session is released.
    Released(SessionId),
    /// A command number that has run in a session, with its response if that is kept. The response is encoded
    /// separately, so that an unreadable one does not spoil the rest of the snapshot.
    Response(SessionId, u64, Option<Encoded>),
    /// The pages that the snapshot covers, if there are any. A release without an archive cannot decode this part.
    Archive(Sealed),
    /// The id offset, from level 2 on.
    IdOffset(u64),
    /// Only for a state on disk: follows the sessions, and says whether the database's files follow.
    Content(Content),
    /// Only for a state on disk: a part of its files.
    File(FilePart),
    /// The hash of all responses, from level 3 on. A backup omits it, so a restored cluster begins a new one.
    ResponseHash(ResponseHash),
}

/// A part of the application's state. The two placeholder variants give `Application` the same discriminant
/// as in [`Part`].
#[derive(Serialize, Deserialize)]
enum ApplicationPart<P> {
    Version(Never),
    Session(Never),
    Application(P),
}

/// A session in a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredSession {
    limits: SessionLimits,
    idle_ms: Option<u32>,
    acknowledged: u64,
    /// Always empty in memory. At level 0, [`encode_session`] writes the responses in place of this map. From
    /// level 1 on, each is a separate `Part::Response`.
    responses: BTreeMap<u64, Never>,
}

/// The parts of the application's state, from its iterator.
#[derive(Clone)]
pub struct ApplicationParts<I>(pub(super) I);

impl<I: Iterator<Item: Data>> PartSource for ApplicationParts<I> {
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>> {
        self.0.next().map(|part| encoding.encode(&ApplicationPart::Application(part)))
    }
}

pub(super) fn decode_application_part<P: Data>(part: &[u8]) -> Option<P> {
    let ApplicationPart::Application(part) = Encoding::decode(part).ok()?;
    Some(part)
}

/// The responses inside a session of level 0, by number.
type Inlined<R> = Vec<(u64, R)>;

/// The parts of a snapshot.
#[derive(Clone)]
pub struct Parts<R, I> {
    /// The encoding of the responses.
    encoding: Encoding,
    version: Option<u32>,
    rules: Option<Rules>,
    id_offset: Option<u64>,
    sealed: Option<Sealed>,
    response_hash: Option<ResponseHash>,
    sessions: vec::IntoIter<(Part, Inlined<R>)>,
    released: vec::IntoIter<SessionId>,
    responses: vec::IntoIter<(SessionId, u64, Option<R>)>,
    application: I,
}

impl<R: Retainable, I: PartSource> PartSource for Parts<R, I> {
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>> {
        // Our own parts never change, so they need no checksum.
        let own = if encoding == Encoding::Checked { Encoding::Postcard } else { encoding };
        let version = self.version.take().map(Part::Version);
        let leading = version
            .or_else(|| self.rules.take().map(Part::Rules))
            .or_else(|| self.id_offset.take().map(Part::IdOffset))
            .or_else(|| self.sealed.take().map(Part::Archive))
            .or_else(|| self.response_hash.take().map(Part::ResponseHash));
        if let Some(part) = leading {
            return Some(own.encode(&part));
        }
        if let Some((session, responses)) = self.sessions.next() {
            return Some(encode_session(own, &session, &responses));
        }
        let of_session = self.released.next().map(Part::Released).or_else(|| {
            let (id, number, response) = self.responses.next()?;
            Some(Part::Response(id, number, response.and_then(|it| it.encode(self.encoding))))
        });
        of_session.map(|part| own.encode(&part)).or_else(|| self.application.next_part(encoding))
    }
}

/// Encodes a session, and inlines `responses` as the format of level 0 requires.
///
/// `session` ends with an empty map, which we replace by one with the responses. That is possible because
/// level 0 has only postcard, in which a map is its length followed by each key and value.
fn encode_session<R: Retainable>(
    encoding: Encoding,
    session: &Part,
    responses: &[(u64, R)],
) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = encoding.encode(session)?;
    if responses.is_empty() {
        return Ok(bytes);
    }
    let append = |bytes: &mut Vec<u8>, number: u64| {
        postcard::to_extend(&number, bytes).map_err(|_| EncodeError::Unsupported)
    };
    // The last byte is the length of the empty map.
    bytes.pop();
    append(&mut bytes, responses.len() as u64)?;
    for (number, response) in responses {
        let response = response.encode(Encoding::Postcard).ok_or(EncodeError::Unreadable)?;
        append(&mut bytes, *number)?;
        bytes.extend(response.0.iter().skip(size_of_val(&wire::VERSION)));
    }
    Ok(bytes)
}

impl<S: Application> Sessions<S, S::Response> {
    pub(super) fn parts_with_sessions(&self) -> Parts<S::Response, S::Parts> {
        let mut sessions = Vec::new();
        let mut released = Vec::new();
        let mut responses = Vec::new();
        for (&id, session) in &self.open {
            let Session { limits, idle_ms, acknowledged, .. } = *session;
            let stored = StoredSession { limits, idle_ms, acknowledged, responses: BTreeMap::new() };
            let mut inlined = Vec::new();
            for (&number, retained) in &session.responses {
                match retained.as_ref().map(|(response, _)| response.clone()) {
                    Some(response) if self.rules.level == 0 => inlined.push((number, response)),
                    response => responses.push((id, number, response)),
                }
            }
            sessions.push((Part::Session(id, stored), inlined));
            released.extend(session.is_released.then_some(id));
        }
        Parts {
            response_hash: self.response_hash.filter(|_| self.rules.level >= CHECKS_LEVEL),
            sessions: sessions.into_iter(),
            released: released.into_iter(),
            responses: responses.into_iter(),
            ..self.parts_without_sessions()
        }
    }

    /// The encoding of the application's values at the active level.
    pub(super) fn encoding(&self) -> Encoding {
        encoding_at(self.application.constants().encoding, self.rules.level)
    }

    pub(super) fn parts_without_sessions(&self) -> Parts<S::Response, S::Parts> {
        Parts {
            encoding: self.encoding(),
            version: Some(self.version),
            rules: (self.rules.level > 0).then_some(self.rules),
            id_offset: (self.rules.level > 1).then_some(self.id_offset),
            sealed: (self.sealed.pages > 0).then_some(self.sealed),
            response_hash: None,
            sessions: vec::IntoIter::default(),
            released: vec::IntoIter::default(),
            responses: vec::IntoIter::default(),
            application: self.application.snapshot(),
        }
    }

    /// Restores one part of a snapshot. Returns false if it cannot be decoded. Most parts belong to the
    /// application, so we try that first.
    pub(super) fn add_part(&mut self, bytes: &[u8]) -> bool {
        // The first part is the version. If that is retired, the application may have no code for its parts.
        // We skip them, and the caller halts after the last one.
        let is_retired = self.is_retired();
        if !is_retired && self.application.restore_part(bytes) {
            return true;
        }
        let Ok(part) = Encoding::decode(bytes) else {
            return is_retired || self.add_inlined_session(bytes).is_some();
        };
        match part {
            Part::Version(version) => self.set_version(version),
            Part::Archive(sealed) => self.sealed = sealed,
            Part::Rules(rules) => self.set_rules(rules),
            Part::IdOffset(id_offset) => self.id_offset = id_offset,
            Part::Session(id, StoredSession { limits, idle_ms, acknowledged, .. }) => {
                self.insert(id, Session { idle_ms, acknowledged, ..Session::new(limits) });
            }
            Part::Released(id) => _ = self.open.entry(id).and_modify(|session| session.is_released = true),
            Part::Response(id, number, response) => {
                let response = response.and_then(|it| self.application.decode_response(&it));
                self.record(id, number, response.as_ref());
            }
            Part::ResponseHash(hash) => self.response_hash = self.response_hash.and(Some(hash)),
            Part::Content(_) | Part::File(_) => return false,
        }
        true
    }

    /// Reads what [`encode_session`] has written for a session with responses.
    fn add_inlined_session(&mut self, bytes: &[u8]) -> Option<()> {
        let ((id, limits, idle_ms, acknowledged, count), mut rest) =
            postcard::take_from_bytes::<(_, _, _, _, u64)>(bytes.strip_prefix(&SESSION_TAG)?).ok()?;
        self.insert(id, Session { idle_ms, acknowledged, ..Session::new(limits) });
        for _ in 0..count {
            let (number, after_number) = postcard::take_from_bytes(rest).ok()?;
            let (response, after_response) = self.application.take_response(after_number)?;
            self.record(id, number, Some(&response));
            rest = after_response;
        }
        rest.is_empty().then_some(())
    }
}
