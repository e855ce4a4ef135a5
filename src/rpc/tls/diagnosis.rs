//! Translates TLS handshake failures into actionable messages for operators.

use rustls::{AlertDescription as Alert, CertificateError, Error};
use std::io;

use crate::model::Time;
use crate::rpc::rejection::denied;

/// Converts a TLS error into a rejection that says what to fix. Other errors pass through
/// unchanged.
///
/// A problem detected by the peer arrives as a TLS alert, after this side's part of the handshake
/// has succeeded.
pub(crate) fn explain_tls_error(e: io::Error) -> io::Error {
    let inner = e.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::InvalidCertificate(reason)) => denied(format!(
            "the peer's certificate {}",
            describe_certificate_error(reason)
        )),
        Some(Error::AlertReceived(alert)) => denied(describe_alert(*alert)),
        Some(Error::NoCertificatesPresented) => denied("the peer presented no certificate"),
        Some(Error::InvalidMessage(_)) => {
            denied("the peer does not speak TLS: set cluster.tls.* on every node or on none")
        }
        Some(other) => denied(format!("TLS failed: {other}")),
        None => e,
    }
}

/// Describes a certificate error, in words that follow "the certificate" in a message.
pub(super) fn describe_certificate_error(reason: &CertificateError) -> String {
    let at = |time: &rustls::pki_types::UnixTime| Time(time.as_secs().saturating_mul(1000));
    match reason {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}: issue a new one", at(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "is not valid before {}: one of the clocks is wrong, or it was issued too early",
            at(not_before)
        ),
        CertificateError::UnknownIssuer => "was not issued by the CA in cluster.tls.ca".into(),
        CertificateError::BadSignature => {
            "is not signed by the CA in cluster.tls.ca, although the issuer name matches: a \
             recreated CA needs new certificates"
                .into()
        }
        other => format!("is invalid: {other}"),
    }
}

fn describe_alert(alert: Alert) -> String {
    let reason = match alert {
        Alert::CertificateExpired => "it has expired, or its clock is behind",
        Alert::UnknownCA => "it was not issued by the CA in the peer's cluster.tls.ca",
        Alert::DecryptError => {
            "it is not signed by the peer's CA, although the issuer name matches: a recreated CA \
             needs new certificates"
        }
        Alert::CertificateRequired => "none was presented",
        Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown => {
            "it is invalid for this purpose"
        }
        // A peer that has TLS turned off responds to a TLS handshake with this alert; see
        // `NO_TLS_ALERT`.
        Alert::ProtocolVersion => {
            return "the peer does not speak TLS: set cluster.tls.* on every node or on none"
                .into();
        }
        other => return format!("the peer ended the TLS handshake: {other:?}"),
    };
    format!("the peer rejects this node's certificate: {reason}")
}
