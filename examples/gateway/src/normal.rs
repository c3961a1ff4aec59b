//! The normal form of a request. It replaces what the client sent before any rule reads it, so routes, roles, the cache
//! and the upstream all see the same host and path.

use std::borrow::Cow;

use hyper::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, StatusCode, Uri, Version};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::message::Reject;

const MAX_HEADERS: usize = 100;

/// Normalizes the target and `Host`, and drops the headers that a client must not pass on. Returns the host.
pub(crate) fn request(head: &mut Parts) -> Result<Authority, Reject> {
    if head.headers.len() > MAX_HEADERS {
        return Err(Reject::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "send at most 100 headers"));
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    let (Some(header), None) = (hosts.next(), hosts.next()) else {
        return Err(Reject::malformed("send exactly one Host header"));
    };
    // An absolute target overrides the header (RFC 9112, section 3.2.2). Either only selects a route.
    let named = head.uri.authority().map(Authority::as_str).or(header.to_str().ok());
    let host = named.and_then(host).ok_or(Reject::malformed("the host is invalid"))?;
    let normal = path(head.uri.path()).map_err(Reject::malformed)?;
    if head.uri.authority().is_some() || normal != head.uri.path() {
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = Uri::try_from(format!("{normal}{query}"));
        head.uri = target.map_err(|_| Reject::malformed("the target is too long"))?;
    }
    if head.method == Method::CONNECT || !drop_hop_by_hop(&mut head.headers) {
        return Err(Reject::new(StatusCode::NOT_IMPLEMENTED, "tunnels and transfer codings are unsupported"));
    }
    let forged: Vec<_> = head.headers.keys().filter(|name| is_reserved(name)).cloned().collect();
    forged.iter().for_each(|name| _ = head.headers.remove(name));
    if head.headers.get(HOST).is_none_or(|header| header != host.as_str()) {
        head.headers.insert(HOST, HeaderValue::from_str(host.as_str()).expect("a host is visible ASCII"));
    }
    head.version = Version::HTTP_11;
    Ok(host)
}

/// A host in lower case, without a final dot, and with its port if it has one.
pub(crate) fn host(text: &str) -> Option<Authority> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    let parsed = Authority::try_from(text.to_ascii_lowercase()).ok().filter(|_| is_plain)?;
    let (name, port) = parsed.as_str().split_at_checked(parsed.host().len())?;
    match name.trim_end_matches('.') {
        "" => None,
        _ if !(port.is_empty() || port.starts_with(':') && parsed.port_u16().is_some()) => None,
        short if short != name => format!("{short}{port}").parse().ok(),
        _ => Some(parsed),
    }
}

/// Everything but the unreserved characters (RFC 3986, section 2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A server may distinguish `+` from `%2B`, so these stay as they were sent. Routes match both spellings.
const DELIMITERS: [char; 12] = ['!', '$', '&', '\'', '(', ')', '*', '+', ',', '=', ':', '@'];

/// Decodes each segment, resolves `.`, `..` and `//`, and encodes again. Rejects the characters that servers disagree
/// about. Tomcat, for example, reads `/..;/` as `/../`.
pub(crate) fn path(raw: &str) -> Result<Cow<'_, str>, &'static str> {
    let rest = raw.strip_prefix('/').ok_or("the path must begin with /")?;
    if rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(&byte)) && !raw.contains("//")
    {
        return Ok(raw.into());
    }
    let (mut normal, mut is_directory) = (String::with_capacity(raw.len()), false);
    for sent in rest.split('/') {
        let segment = percent_decode_str(sent).decode_utf8().map_err(|_| "the path must be UTF-8")?;
        if segment.contains(|c: char| c.is_control() || matches!(c, '/' | '\\' | ';')) {
            return Err("the path must not contain %2F, a backslash, a semicolon or a control character");
        }
        is_directory = matches!(&*segment, "" | "." | "..");
        if segment == ".." {
            normal.truncate(normal.rfind('/').ok_or("the path must not leave the root")?);
        } else if !is_directory {
            normal.push('/');
            for piece in sent.split_inclusive(DELIMITERS) {
                let text = piece.trim_end_matches(DELIMITERS);
                normal.extend(percent_encode(&Cow::from(percent_decode_str(text)), ESCAPED));
                normal.push_str(&piece[text.len()..]);
            }
        }
    }
    normal.extend(is_directory.then_some('/'));
    Ok(normal.into())
}

/// The items of a header that is a list.
pub(crate) fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Drops the headers that concern one connection. Returns false if the body has a coding that hyper does not remove.
pub(crate) fn drop_hop_by_hop(headers: &mut HeaderMap) -> bool {
    let mut dropped: Vec<_> =
        headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str())).cloned().collect();
    if dropped.is_empty() {
        return true;
    }
    let is_decoded = items(headers, TRANSFER_ENCODING).all(|coding| coding.eq_ignore_ascii_case(b"chunked"));
    dropped.extend(dropped.contains(&TRANSFER_ENCODING).then_some(CONTENT_LENGTH));
    let listed = items(headers, CONNECTION).filter(|name| *name != b"keep-alive");
    dropped.extend(listed.filter_map(|name| HeaderName::from_bytes(name).ok()));
    dropped.iter().for_each(|name| _ = headers.remove(name));
    is_decoded
}

/// Headers that claim an identity, or that override the path or method. A final `-` makes a prefix.
const RESERVED: [&str; 20] = [
    "client-ip",
    "expect", // The gateway answers it.
    "forwarded",
    "proxy",
    "remote-user",
    "true-client-ip",
    "x-auth-request-",
    "x-auth-roles",
    "x-auth-user",
    "x-client-ip",
    "x-forwarded-",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-original-",
    "x-real-ip",
    "x-remote-",
    "x-rewrite-url",
    "x-user",
    "x-user-",
];

/// CGI and its descendants read `X_Auth.User` as `X-Auth-User`, so every separator counts as a hyphen.
fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str().as_bytes();
    let spelled = |byte: &u8| if byte.is_ascii_alphanumeric() { *byte } else { b'-' };
    RESERVED.iter().any(|reserved| {
        (name.len() == reserved.len() || reserved.ends_with('-'))
            && name.iter().map(spelled).take(reserved.len()).eq(reserved.bytes())
    })
}
