//! The name that binds a certificate to one node of one cluster.

use rustls::pki_types::CertificateDer;

use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

/// `.internal` is reserved for private use, so no public authority issues such a name.
const SUFFIX: &str = ".quorate.internal";

pub(super) fn of(Identity { cluster, node }: Identity) -> String {
    format!("node-{}.cluster-{}{SUFFIX}", node.0, cluster.0)
}

/// The name of all clients of a cluster.
pub(super) fn of_client(cluster: ClusterId) -> String {
    format!("client.cluster-{}{SUFFIX}", cluster.0)
}

pub(super) fn is_client(certificate: &CertificateDer<'_>, cluster: ClusterId) -> bool {
    let expected = of_client(cluster);
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|parsed| parsed.valid_dns_names().any(|name| name.eq_ignore_ascii_case(&expected)))
}

/// Extracts the node identity from a certificate, which must name exactly one node. Standard host name
/// matching is not enough, because a wildcard certificate would match every node.
///
/// The error text is meant to follow a subject, such as the file name or "its certificate".
pub(super) fn identity_in(certificate: &CertificateDer<'_>) -> Result<Identity, String> {
    let parsed = webpki::EndEntityCert::try_from(certificate)
        .map_err(|error| format!("cannot be parsed ({error}): issue an X.509 version 3 certificate"))?;
    let mut found = parsed.valid_dns_names().filter_map(parse);
    let first = found.next().ok_or_else(|| {
        format!(
            "names no node: it needs the DNS name node-ID.cluster-ID{SUFFIX} as a subject alternative name"
        )
    })?;
    match found.find(|other| *other != first) {
        Some(other) => {
            Err(format!("names {} and {}: issue one certificate for each node", of(first), of(other)))
        }
        None => Ok(first),
    }
}

fn parse(name: &str) -> Option<Identity> {
    let name = name.to_ascii_lowercase();
    let (node, cluster) = name.strip_prefix("node-")?.strip_suffix(SUFFIX)?.split_once(".cluster-")?;
    let identity = Identity { cluster: ClusterId(cluster.parse().ok()?), node: NodeId(node.parse().ok()?) };
    (of(identity) == name).then_some(identity)
}

/// Describes a certificate that names the wrong node. The text is meant to follow a subject, such as the file
/// name.
pub(super) fn mismatch(found: Identity, expected: Identity) -> String {
    format!("names {}, not {}: give each node its own certificate", of(found), of(expected))
}
