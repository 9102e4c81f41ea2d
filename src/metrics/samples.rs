//! Random sample of the answers, from which another task estimates the traffic of each cluster.
//!
//! Finding the cluster of every answer would slow down all queries. An answer that is not sampled only costs a subtraction.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crossbeam_queue::ArrayQueue;
use signpost_core::answer::{AnswerOutcome, RcodeClass, ViewClass};
use signpost_core::metrics::Scrape;
use signpost_core::model::{View, ViewRule};
use signpost_core::random::Random;

/// Number of samples that one sampler takes per second, if it has enough answers.
const SAMPLES_PER_SECOND: u32 = 32;
/// Number of samples within one second after which the blocks grow, each time by [`BLOCK_GROWTH`]. Blocks are sized for
/// the rate of the previous second, so twice the intended number shows that the rate has risen.
const SAMPLES_UNTIL_GROWTH: u32 = 2 * SAMPLES_PER_SECOND;
/// Factor by which the blocks grow. Growth is exponential, so even a flood causes only a few hundred samples.
const BLOCK_GROWTH: u32 = 4;
const MAX_QUEUED_SAMPLES: usize = 1_024;
/// Number of octets that are copied from an answer: enough for the question and the first records.
const MAX_SAMPLE_OCTETS: usize = 512;

/// Lock-free queue of sampled answers.
pub struct AnswerSamples {
    queue: ArrayQueue<AnswerSample>,
    lost: AtomicU64,
}

/// Start of a positive answer, as it was sent.
pub struct AnswerSample {
    /// Number of answers that this one stands for.
    pub weight: u32,
    pub client: IpAddr,
    pub view: ViewRule,
    length: usize,
    octets: [u8; MAX_SAMPLE_OCTETS],
}

/// Selection of answers by one thread. It divides the answers into blocks, and takes a random one from each. The size of the block
/// is the sample's weight, so a regular pattern of queries causes no bias.
pub struct AnswerSampler {
    /// Number of answers until the next sample, including that one.
    countdown: u32,
    block_size: u32,
    /// Number of answers in the block after its sample.
    block_rest: u32,
    /// Current second since 1970, with its number of samples and the sum of their weights.
    second: u64,
    samples: u32,
    answers: u32,
    random: Random,
}

impl Default for AnswerSamples {
    fn default() -> AnswerSamples {
        AnswerSamples { queue: ArrayQueue::new(MAX_QUEUED_SAMPLES), lost: AtomicU64::new(0) }
    }
}

impl AnswerSamples {
    /// Queues an answer if it is positive. This neither allocates nor waits.
    #[cold]
    #[inline(never)]
    pub fn add(&self, weight: u32, client: IpAddr, rule: ViewRule, outcome: AnswerOutcome, answer: &[u8]) {
        if outcome.rcode != RcodeClass::NoError || outcome.truncated {
            return;
        }
        // A client subnet makes a query external, whatever its source address.
        let view = if outcome.view == ViewClass::External { ViewRule::Fixed(View::External) } else { rule };
        let mut octets = [0; MAX_SAMPLE_OCTETS];
        let length = answer.len().min(MAX_SAMPLE_OCTETS);
        octets[..length].copy_from_slice(&answer[..length]);
        if self.queue.push(AnswerSample { weight, client, view, length, octets }).is_err() {
            self.lost.fetch_add(1, Relaxed);
        }
    }

    /// Takes the samples that are queued now.
    pub fn drain(&self) -> impl Iterator<Item = AnswerSample> {
        (0..self.queue.len()).map_while(|_| self.queue.pop())
    }

    pub(super) fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Sampled answers that were not counted for their cluster, because the queue was full.";
        scrape.counter("signpost_answer_samples_lost_total", help, &[], self.lost.load(Relaxed));
    }
}

impl AnswerSample {
    pub fn octets(&self) -> &[u8] {
        &self.octets[..self.length]
    }
}

impl AnswerSampler {
    pub fn new(seed: u64) -> AnswerSampler {
        // The responder has the same seed, and the sample must not depend on its choices.
        let random = Random::new(Random::new(!seed).draw());
        AnswerSampler { countdown: 1, block_size: 1, block_rest: 0, second: 0, samples: 0, answers: 0, random }
    }

    /// Sets the time since 1970. Call it before each batch.
    #[inline]
    pub fn set_time(&mut self, now: Duration) {
        if now.as_secs() != self.second {
            self.start_second(now.as_secs());
        }
    }

    /// Counts an answer, and returns its weight if it is sampled.
    #[inline(always)]
    pub fn select(&mut self) -> Option<u32> {
        self.countdown -= 1;
        if self.countdown == 0 { Some(self.take_sample()) } else { None }
    }

    /// Resets the counters, and sizes the blocks so that the previous second's rate gives [`SAMPLES_PER_SECOND`] samples.
    #[cold]
    #[inline(never)]
    fn start_second(&mut self, second: u64) {
        let expected = if second == self.second + 1 { self.answers } else { 0 };
        self.second = second;
        self.samples = 0;
        self.answers = 0;
        self.block_rest = 0;
        self.start_block((expected / SAMPLES_PER_SECOND).max(1));
    }

    /// Counts the current answer as the sample of its block (a run of consecutive answers), and chooses the next sample.
    /// Returns its weight, which is the number of answers in the block.
    #[cold]
    #[inline(never)]
    fn take_sample(&mut self) -> u32 {
        let weight = self.block_size;
        self.samples += 1;
        self.answers = self.answers.saturating_add(weight);
        // A sudden flood must not fill the queue. `start_second` resets `samples` and the size of the blocks.
        let is_too_dense = self.samples.is_multiple_of(SAMPLES_UNTIL_GROWTH);
        self.start_block(if is_too_dense { weight.saturating_mul(BLOCK_GROWTH) } else { weight });
        weight
    }

    /// Chooses a random sample among the `size` answers that follow the rest of the current block.
    fn start_block(&mut self, size: u32) {
        let position = 1 + self.random.below(size);
        self.countdown = self.block_rest.saturating_add(position);
        self.block_size = size;
        self.block_rest = size - position;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns position and weight of the samples among the answers of one second.
    fn sample(sampler: &mut AnswerSampler, second: u64, answers: u32) -> Vec<(u32, u32)> {
        sampler.set_time(Duration::from_secs(second));
        (0..answers).filter_map(|position| Some((position, sampler.select()?))).collect()
    }

    #[test]
    fn a_flood_causes_few_samples_and_low_rates_are_exact() {
        let mut sampler = AnswerSampler::new(1);
        assert!(sample(&mut sampler, 1, 1_000_000).len() < MAX_QUEUED_SAMPLES / 2);
        assert!(sample(&mut sampler, 2, 1_000_000).len() < 40);
        for second in 4..8 {
            assert_eq!(sample(&mut sampler, second, 60), Vec::from_iter((0..60).map(|position| (position, 1))));
        }
    }

    #[test]
    fn regular_patterns_and_changing_rates_cause_no_bias() {
        for rates in [[1_024, 1_024], [48, 2_000]] {
            let mut sampler = AnswerSampler::new(1);
            let mut sums = [0; 4];
            for (second, rate) in (0..1_000).zip(rates.into_iter().cycle()) {
                for (position, weight) in sample(&mut sampler, second, rate) {
                    sums[position as usize % 4] += weight;
                }
            }
            assert!(sums.iter().all(|sum| sum.abs_diff(256_000) < 10_000), "{rates:?}: {sums:?}");
        }
    }
}
