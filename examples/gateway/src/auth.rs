//! Authentication by API key or JSON Web Token (JWT).

use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, crypto};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use toml::Spanned;

use crate::config::{self, Invalid};
use crate::message::Reject;

pub(crate) static API_KEY: HeaderName = HeaderName::from_static("x-api-key");
pub(crate) static USER: HeaderName = HeaderName::from_static("x-auth-user");
static ROLES: HeaderName = HeaderName::from_static("x-auth-roles");

/// The start of both credentials in the `gateway.toml` of releases 0.1, which copies of that file may still have.
const PUBLISHED: &str = "replace-this-sample";

/// A verified client, as the upstream receives it.
#[derive(Clone)]
pub(crate) struct Identity {
    /// Begins with `key:` or `jwt:`, so that a token cannot pass for a key.
    pub user: HeaderValue,
    /// Separated by commas.
    roles: HeaderValue,
}

impl Identity {
    /// Fails for a name that the upstream would read differently, such as the role `guest,admin`.
    fn new(kind: &str, name: &str, roles: &[String]) -> Result<Self, &'static str> {
        let is_exact = |text: &str| !text.is_empty() && text.trim() == text;
        // Only `from_bytes` accepts letters beyond ASCII. The upstream receives them as UTF-8.
        let header = |text: String| HeaderValue::from_bytes(text.as_bytes()).ok();
        let user = header(format!("{kind}:{name}"))
            .filter(|_| is_exact(name))
            .ok_or("a name or `sub` must not be empty, or have outer spaces or a control character")?;
        let roles = header(roles.join(","))
            .filter(|_| roles.iter().all(|role| is_exact(role) && !role.contains(',')))
            .ok_or(
                "each of `roles` must not be empty, or have outer spaces, a comma or a control character",
            )?;
        Ok(Self { user, roles })
    }

    /// Checks that the client has one role of each list, and replaces its credential with its identity.
    pub(crate) fn authorize(self, required: &[&[String]], headers: &mut HeaderMap) -> Result<(), Reject> {
        let own = || self.roles.as_bytes().split(|byte| *byte == b',');
        let has = |role: &String| role == "*" || own().any(|own| own == role.as_bytes());
        if !required.iter().all(|roles| roles.iter().any(has)) {
            return Err(Reject::new(StatusCode::FORBIDDEN, "the credential has no role for this route"));
        }
        headers.remove(AUTHORIZATION);
        headers.insert(&USER, self.user);
        headers.insert(&ROLES, self.roles);
        Ok(())
    }
}

/// Why a request has no identity.
pub(crate) enum Denied {
    /// The credential is missing or wrong.
    Invalid,
    /// The token is correctly signed, so it is no guess, but its claims have this flaw.
    Claims(&'static str),
}

impl From<Denied> for Reject {
    fn from(denied: Denied) -> Self {
        let reason = match denied {
            Denied::Invalid => "send a valid X-Api-Key or bearer token",
            Denied::Claims(flaw) => flaw,
        };
        Self::new(StatusCode::UNAUTHORIZED, reason).with(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))
    }
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    roles: Option<Vec<String>>,
}

pub(crate) struct Authenticator {
    /// By the digest of the key, so that a comparison does not reveal its length either.
    keys: Vec<([u8; 32], Identity)>,
    jwt: Option<(DecodingKey, Validation)>,
}

impl Authenticator {
    pub(crate) fn new(config: &config::Auth) -> Result<Self, Invalid> {
        let mut keys = Vec::new();
        for (name, config::Key { key, roles }) in &config.keys {
            let (text, digest) = (key.get_ref(), <[u8; 32]>::from(Sha256::digest(key.get_ref())));
            reject_published(key)?;
            let is_strong = text.len() >= 16 && text.bytes().all(|byte| byte.is_ascii_graphic());
            if !is_strong || keys.iter().any(|(other, _)| *other == digest) {
                return Err(Invalid::at(key, "must be unique, and 16 or more visible ASCII characters"));
            }
            let identity = Identity::new("key", name.get_ref(), roles);
            keys.push((digest, identity.map_err(|flaw| Invalid::at(name, flaw))?));
        }
        Ok(Self { keys, jwt: config.jwt.as_ref().map(verifier).transpose()? })
    }

    /// Verifies the API key, or without one, the bearer token.
    pub(crate) fn identify(&self, headers: &HeaderMap) -> Result<Identity, Denied> {
        match headers.get(&API_KEY) {
            Some(key) => self.by_key(key).ok_or(Denied::Invalid),
            None => self.by_token(bearer_token(headers).ok_or(Denied::Invalid)?),
        }
    }

    /// Compares all keys, each in constant time.
    fn by_key(&self, key: &HeaderValue) -> Option<Identity> {
        let digest = Sha256::digest(key);
        let equal = self.keys.iter().filter(|(known, _)| known[..].ct_eq(&digest[..]).into());
        equal.fold(None, |_, (_, identity)| Some(identity.clone()))
    }

    fn by_token(&self, token: &str) -> Result<Identity, Denied> {
        let (key, validation) = self.jwt.as_ref().ok_or(Denied::Invalid)?;
        let decoded = jsonwebtoken::decode(token, key, validation).map_err(|error| match error.kind() {
            ErrorKind::InvalidSignature => Denied::Invalid,
            // Some errors, such as those of JSON, arise both before and after the library checks the signature.
            kind if is_signed(token, key, validation.algorithms[0]) => Denied::Claims(flaw(kind)),
            _ => Denied::Invalid,
        })?;
        let Claims { sub, roles } = decoded.claims;
        Identity::new("jwt", &sub, &roles.unwrap_or_default()).map_err(Denied::Claims)
    }
}

fn is_signed(token: &str, key: &DecodingKey, algorithm: Algorithm) -> bool {
    token.rsplit_once('.').is_some_and(|(message, signature)| {
        crypto::verify(signature, message.as_bytes(), key, algorithm).unwrap_or(false)
    })
}

fn flaw(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::ExpiredSignature | ErrorKind::ImmatureSignature => {
            "the token has expired, or is not valid yet"
        }
        ErrorKind::InvalidIssuer => "the token's `iss` is not the gateway's issuer",
        ErrorKind::InvalidAudience => "the token's `aud` lacks the gateway's audience",
        _ => {
            "the token needs `exp`, `iss`, `aud` and a string `sub`, and its `roles` must be a list of strings"
        }
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn reject_published(key: &Spanned<String>) -> Result<(), Invalid> {
    if key.get_ref().contains(PUBLISHED) {
        let problem =
            "is the sample's, which everybody knows: use `openssl rand -hex 32`, or remove its table";
        return Err(Invalid::at(key, problem));
    }
    Ok(())
}

/// The file fixes the algorithm. The header of a token has no say.
fn verifier(config: &config::Jwt) -> Result<(DecodingKey, Validation), Invalid> {
    reject_published(&config.key)?;
    let text = config.key.get_ref();
    let sections = text.matches("-----BEGIN").count();
    let key = match config.algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
            // With a public key as the secret, everybody could sign.
            if text.len() < 32 || sections > 0 {
                return Err(Invalid::at(&config.key, "must be a secret of 32 or more bytes, and not PEM"));
            }
            DecodingKey::from_secret(text.as_bytes())
        }
        // The library would accept a private RSA key but verify nothing with it, and would ignore a second key.
        _ if text.contains("PRIVATE KEY") => {
            return Err(Invalid::at(
                &config.key,
                "is a private key: use its public key, from `openssl pkey -pubout`",
            ));
        }
        _ if sections > 1 => {
            return Err(Invalid::at(&config.key, "has several PEM sections: keep one public key"));
        }
        Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(text.as_bytes()),
        Algorithm::EdDSA => DecodingKey::from_ed_pem(text.as_bytes()),
        _ => DecodingKey::from_rsa_pem(text.as_bytes()),
    };
    // The library notices a key of another curve only when it verifies something.
    let key = key.ok().filter(|key| crypto::verify("", b"", key, config.algorithm).is_ok());
    let unfit =
        || Invalid::at(&config.key, format!("must be a public key for {:?}, in PEM", config.algorithm));
    let mut validation = Validation::new(config.algorithm);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[&config.issuer]);
    validation.set_audience(&[&config.audience]);
    (validation.validate_nbf, validation.leeway) = (true, 5);
    Ok((key.ok_or_else(unfit)?, validation))
}
