//! Delays that differ between connectors, so that they don't all react to the same event at the same time. Pure: a
//! connector with the same key always gets the same delay.

use std::time::Duration;

use pangolin_core::model::record::TunnelKey;

/// Returns the delay of the connector with this key, between 0 and `max`. It also depends on `purpose`, so that no
/// connector is always first.
#[must_use]
pub fn connector_delay(key: TunnelKey, purpose: &str, max: Duration) -> Duration {
    // FNV-1a with additional mixing of the upper bits, because the purposes are not random.
    let bytes = key.0.iter().copied().chain(purpose.bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let part = f64::from((mixed >> 32) as u32) / f64::from(u32::MAX);
    max.mul_f64(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_secs(8);

    fn key(number: u8) -> TunnelKey {
        let mut key = [7; 32];
        key[0] = number;
        TunnelKey(key)
    }

    #[test]
    fn delays_are_distributed_over_the_whole_range() {
        for purpose in ["stand-in", "control socket"] {
            let mut eighths = [0; 8];
            for number in 0..=255 {
                let wait = connector_delay(key(number), purpose, SPAN);
                assert!(wait <= SPAN);
                eighths[usize::try_from(wait.as_secs().min(7)).unwrap()] += 1;
            }
            assert!(eighths.iter().all(|count| (8..=64).contains(count)), "{purpose}: {eighths:?}");
        }
    }

    #[test]
    fn a_connector_has_a_fixed_delay_for_each_purpose() {
        assert_eq!(connector_delay(key(1), "a", SPAN), connector_delay(key(1), "a", SPAN));
        assert_ne!(connector_delay(key(1), "a", SPAN), connector_delay(key(1), "b", SPAN));
        assert_eq!(connector_delay(key(1), "a", Duration::ZERO), Duration::ZERO);
    }
}
