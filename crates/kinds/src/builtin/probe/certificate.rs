//! Reads the dates and the key of a certificate. rustls refuses to read one of version 1, which
//! `openssl x509 -req` made until OpenSSL 3.2.

use std::time::Duration;

use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use yasna::models::ObjectIdentifier;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

const RSA: [u64; 7] = [1, 2, 840, 113_549, 1, 1, 1];
const P_521: [u64; 5] = [1, 3, 132, 0, 35];
const ED448: [u64; 4] = [1, 3, 101, 113];

/// The size of the modulus alone, in the smallest RSA key that the library accepts.
const RSA_KEY_BYTES_MIN: usize = 2048 / 8;

/// What a probe needs from a certificate that it trusts as it is.
pub(super) struct CertificateFacts {
    not_before: UnixTime,
    not_after: UnixTime,
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

impl CertificateFacts {
    /// RFC 5280, 4.1, has the structure.
    pub(super) fn read(der: &[u8]) -> Result<Self, CertificateError> {
        let facts = yasna::parse_ber(der, |reader| {
            reader.read_sequence(|certificate| {
                let facts = certificate.next().read_sequence(read_signed_part)?;
                skip_rest(certificate)?;
                Ok(facts)
            })
        });
        facts.or(Err(CertificateError::BadEncoding))
    }

    pub(super) fn check_dates(&self, time: UnixTime) -> Result<(), CertificateError> {
        if time < self.not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before: self.not_before });
        }
        if time > self.not_after {
            return Err(CertificateError::ExpiredContext { time, not_after: self.not_after });
        }
        Ok(())
    }

    /// Names the key, if it is of a type that the library is known to reject.
    pub(super) fn unusable_key(&self) -> Option<&'static str> {
        let parts = yasna::parse_ber(&self.key, |reader| {
            reader.read_sequence(|key| {
                let algorithm = key.next().read_sequence(read_algorithm)?;
                let (bytes, _) = key.next().read_bitvec_bytes()?;
                Ok((algorithm, bytes.len()))
            })
        });
        let (algorithm, size) = parts.ok()?;

        let algorithm = algorithm.components();
        if *algorithm == P_521 {
            Some("a P-521 key")
        } else if *algorithm == ED448 {
            Some("an Ed448 key")
        } else if *algorithm == RSA && size < RSA_KEY_BYTES_MIN {
            Some("an RSA key with fewer than 2048 bits")
        } else {
            None
        }
    }
}

fn read_signed_part(part: &mut BERReaderSeq<'_, '_>) -> ASN1Result<CertificateFacts> {
    let _version = part.read_optional(|tag| tag.read_tagged(Tag::context(0), |n| n.read_u8()))?;
    let _serial_number = part.next().read_der()?;
    let _algorithm = part.next().read_der()?;
    let _issuer = part.next().read_der()?;
    let (not_before, not_after) = part
        .next()
        .read_sequence(|dates| Ok((read_time(dates.next())?, read_time(dates.next())?)))?;
    let _subject = part.next().read_der()?;
    let key = part.next().read_der()?.into();
    skip_rest(part)?;
    Ok(CertificateFacts { not_before, not_after, key })
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<UnixTime> {
    let seconds = if reader.lookahead_tag()? == TAG_UTCTIME {
        reader.read_utctime()?.datetime().unix_timestamp()
    } else {
        reader.read_generalized_time()?.datetime().unix_timestamp()
    };
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0))))
}

/// The curve if the algorithm has one, or else the algorithm.
fn read_algorithm(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<ObjectIdentifier> {
    let algorithm = parts.next().read_oid()?;
    let curve = parts.read_optional(|parameter| parameter.read_oid())?;
    skip_rest(parts)?;
    Ok(curve.unwrap_or(algorithm))
}

fn skip_rest(sequence: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while sequence.read_optional(|item| item.read_der())?.is_some() {}
    Ok(())
}
