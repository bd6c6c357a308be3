//! How long certificates are valid, and when they are renewed.

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// How long a host's certificate is valid, in seconds.
pub const HOST: u64 = 90 * DAY;
/// How long a CA is valid, in seconds.
pub const AUTHORITY: u64 = 3650 * DAY;
/// How far the start of a certificate's validity is backdated, since clocks differ.
pub const BACKDATED: u64 = HOUR;
/// The warning period before a certificate expires, in seconds. During this period, the agent warns
/// if it cannot renew the certificate.
pub const WARN: u64 = 14 * DAY;

/// The start and end of a certificate's validity period. Both times are in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of the period.
    pub from: u64,
    /// The end of the period, inclusive.
    pub until: u64,
}

impl Validity {
    /// The validity period of a certificate that is issued now and lasts `lifetime` seconds.
    pub fn new(now: u64, lifetime: u64) -> Self {
        // Backdate the certificate, because the clocks of other hosts may be behind. Never backdate
        // it by more than its lifetime, which can be short in tests.
        let back = BACKDATED.min(lifetime);
        Validity { from: now.saturating_sub(back), until: now.saturating_add(lifetime) }
    }

    /// The validity period of a CA. It does not depend on the clock being right, because the hosts
    /// could not agree on a new CA without the old one.
    pub fn of_authority(now: u64) -> Self {
        const START_OF_2026: u64 = 1_767_225_600;
        Validity { from: DAY, until: now.max(START_OF_2026).saturating_add(AUTHORITY) }
    }

    /// The time at which to renew the certificate: after two thirds of its lifetime. The last third
    /// leaves time for several attempts.
    pub fn renewal(&self) -> u64 {
        self.until - self.until.saturating_sub(self.from) / 3
    }

    /// The seconds between two renewals if each new certificate seems to be due at once.
    pub(crate) fn least_pause(&self) -> u64 {
        (self.until.saturating_sub(self.from) / 10).clamp(1, HOUR)
    }

    /// Returns the seconds until the next check of the certificate.
    pub fn look_again(&self, now: u64) -> u64 {
        // Check at least once an hour, since the clock may change or a file may be replaced.
        self.renewal().saturating_sub(now).clamp(1, HOUR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_after_two_thirds_of_its_life() {
        let now = 1_000 * DAY;
        let validity = Validity::new(now, 90 * DAY);
        assert_eq!(validity.from, now - HOUR);
        let left = validity.until - validity.renewal();
        assert!((30 * DAY..=30 * DAY + HOUR).contains(&left), "{left}");
        assert_eq!(validity.look_again(now), HOUR);
        assert_eq!(validity.look_again(validity.until + 5), 1);
        let short = Validity::new(now, 9);
        assert!(short.renewal() < short.until, "{short:?}");
        assert!(short.look_again(now) < 9);
    }
}
