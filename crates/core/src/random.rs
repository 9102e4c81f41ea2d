//! Fast random number generator for the order of answers, for jitter and for sampling. Its owner seeds it. The
//! numbers are predictable, so they must not be used for secrets.

/// wyrand generator (Wang Yi, public domain), which needs one multiplication for 64 bits.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    #[inline]
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// Returns 64 random bits.
    #[inline]
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0xA076_1D64_78BD_642F);
        let product = u128::from(self.0) * u128::from(self.0 ^ 0xE703_7ED1_A0B4_28DB);
        (product >> 64) as u64 ^ product as u64
    }

    /// Returns a random number below `n`, which must not be 0.
    #[inline]
    pub fn below(&mut self, n: u32) -> u32 {
        Draws::new(self).below(n)
    }
}

/// Source of the small random numbers for one answer. It takes several of them from one 64-bit output of the generator.
pub(crate) struct Draws<'a> {
    random: &'a mut Random,
    bits: u64,
    /// Measure of how much of `bits` is used up: the product of the `n` of all draws from it. At 2³², `bits` is refilled.
    consumed: u64,
}

impl<'a> Draws<'a> {
    #[inline]
    pub fn new(random: &'a mut Random) -> Draws<'a> {
        Draws { random, bits: 0, consumed: u64::MAX }
    }

    /// Returns a random number below `n`, which must not be 0.
    #[inline]
    pub fn below(&mut self, n: u32) -> u32 {
        self.consumed = self.consumed.saturating_mul(u64::from(n));
        if self.consumed > u64::from(u32::MAX) {
            self.bits = self.random.draw();
            self.consumed = u64::from(n);
        }
        draw_below(&mut self.bits, n)
    }
}

/// Source of a few small random numbers, all taken from one 64-bit output of the generator. Unlike [`Draws`], it never
/// fetches more bits. The caller must keep the product of the `n` of all draws below 2³².
pub(crate) struct SmallDraws<'a> {
    /// Generator that fills `bits` at the first draw; `None` afterwards.
    random: Option<&'a mut Random>,
    bits: u64,
}

impl<'a> SmallDraws<'a> {
    #[inline]
    pub fn new(random: &'a mut Random) -> SmallDraws<'a> {
        SmallDraws { random: Some(random), bits: 0 }
    }

    /// Returns a random number below `n`, which must not be 0.
    #[inline(always)]
    pub fn below(&mut self, n: u32) -> u32 {
        if let Some(random) = self.random.take() {
            self.bits = random.draw();
        }
        draw_below(&mut self.bits, n)
    }
}

/// Returns a random number below `n`, taken from the random `bits`, and leaves the unused randomness in `bits`.
///
/// This is Lemire's multiplication: the upper half of the product is the number, the lower half the remaining bits. The
/// bias is below 2⁻³², too small to matter for answers.
#[inline(always)]
fn draw_below(bits: &mut u64, n: u32) -> u32 {
    let product = u128::from(*bits) * u128::from(n);
    *bits = product as u64;
    (product >> 64) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::entry::MAX_UNIFORM_CANDIDATES;

    #[test]
    fn small_draws_equal_normal_draws() {
        let mut small_source = Random::new(9);
        let mut normal_source = Random::new(9);
        for _ in 0..1_000 {
            let mut small = SmallDraws::new(&mut small_source);
            let mut normal = Draws::new(&mut normal_source);
            // Largest number of draws for a uniform service.
            (1..=MAX_UNIFORM_CANDIDATES as u32).rev().for_each(|n| assert_eq!(small.below(n), normal.below(n)));
        }
        assert_eq!(small_source.draw(), normal_source.draw());
    }

    #[test]
    fn all_orders_are_equally_likely() {
        let mut random = Random::new(7);
        let mut counts = [0u32; 120];
        for _ in 0..120_000 {
            let mut draws = Draws::new(&mut random);
            let order = [5, 4, 3, 2].iter().fold(0, |order, &n| order * n + draws.below(n));
            counts[order as usize] += 1;
        }
        // Chi-squared with 119 degrees of freedom is above 200 once in 500,000.
        let chi: f64 = counts.iter().map(|&n| (f64::from(n) - 1000.0).powi(2) / 1000.0).sum();
        assert!(chi < 200.0, "{chi}");
    }

    #[test]
    fn many_draws_are_evenly_distributed() {
        let mut random = Random::new(8);
        let mut draws = Draws::new(&mut random);
        let mut counts = [0u32; 1000];
        for _ in 0..1_000_000 {
            counts[draws.below(1000) as usize] += 1;
        }
        // Chi-squared with 999 degrees of freedom has the mean 999 and the standard deviation 45.
        let chi: f64 = counts.iter().map(|&n| (f64::from(n) - 1000.0).powi(2) / 1000.0).sum();
        assert!((750.0..1250.0).contains(&chi), "{chi}");
    }
}
