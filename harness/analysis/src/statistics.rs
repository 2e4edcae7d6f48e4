//! Percentiles and rounding.

/// Returns a percentile of ascending values, by the nearest-rank method.
pub fn percentile(ascending: &[u64], percent: usize) -> Option<u64> {
    ascending.get((ascending.len() * percent).div_ceil(100).saturating_sub(1)).copied()
}

/// Rounds to a number of decimals, so that the result prints without trailing zeros.
pub fn round(value: f64, decimals: i32) -> f64 {
    (value * 10f64.powi(decimals)).round() / 10f64.powi(decimals)
}
