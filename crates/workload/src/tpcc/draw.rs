//! The random numbers, names and strings of clauses 2.1.6 and 4.3.2.

use super::schema::Scale;
use crate::random::{Purpose, Random};

/// NURand's constants. Those for last names must differ by 65 to 119, but not by 96 or 112.
pub(super) const C_LAST_LOAD: i32 = 101;
pub(super) const C_LAST_RUN: i32 = 184;
const C_CUSTOMER: i32 = 613;
const C_ITEM: i32 = 4507;

const SYLLABLES: [&str; 10] = ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
const ALPHANUMERIC: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const ORIGINAL: &str = "ORIGINAL";

/// The last name with a number from 0 to 999.
pub(super) fn last_name(number: i32) -> String {
    [100, 10, 1].map(|unit| SYLLABLES[(number / unit % 10) as usize]).concat()
}

/// A stream of random values. All bounds are inclusive.
pub(super) struct Draw(Random);

impl Draw {
    pub(super) fn new(seed: u64, cycle: u64, purpose: Purpose) -> Self {
        Self(Random::new(seed, cycle, purpose))
    }

    pub(super) fn uniform(&mut self, least: i32, most: i32) -> i32 {
        least + self.0.below((most - least + 1) as u64) as i32
    }

    pub(super) fn is_among(&mut self, percent: i32) -> bool {
        self.uniform(1, 100) <= percent
    }

    fn nurand(&mut self, a: i32, c: i32, least: i32, most: i32) -> i32 {
        ((self.uniform(0, a) | self.uniform(least, most)) + c) % (most - least + 1) + least
    }

    pub(super) fn customer(&mut self, scale: Scale) -> i32 {
        self.nurand(1023, C_CUSTOMER, 1, scale.customers)
    }

    pub(super) fn item(&mut self, scale: Scale) -> i32 {
        self.nurand(8191, C_ITEM, 1, scale.items)
    }

    pub(super) fn last_name(&mut self, scale: Scale, c: i32) -> String {
        last_name(self.nurand(255, c, 0, scale.names() - 1))
    }

    /// A warehouse other than `home`, unless that is the only one.
    pub(super) fn remote(&mut self, scale: Scale, home: i32) -> i32 {
        if scale.warehouses == 1 {
            return home;
        }
        let other = self.uniform(1, scale.warehouses - 1);
        other + i32::from(other >= home)
    }

    fn characters(&mut self, alphabet: &[u8], length: i32) -> String {
        (0..length).map(|_| char::from(alphabet[self.0.below(alphabet.len() as u64) as usize])).collect()
    }

    pub(super) fn string(&mut self, shortest: i32, longest: i32) -> String {
        let length = self.uniform(shortest, longest);
        self.characters(ALPHANUMERIC, length)
    }

    pub(super) fn digits(&mut self, length: i32) -> String {
        self.characters(&ALPHANUMERIC[..10], length)
    }

    /// Two streets, a city, a state and a zip code.
    pub(super) fn address(&mut self) -> [String; 5] {
        let state = self.characters(&ALPHANUMERIC[10..36], 2);
        [self.string(10, 20), self.string(10, 20), self.string(10, 20), state, self.digits(4) + "11111"]
    }

    /// A value of `i_data` or `s_data`.
    pub(super) fn brand(&mut self) -> String {
        let mut data = self.string(26, 50);
        if self.is_among(10) {
            let start = self.uniform(0, (data.len() - ORIGINAL.len()) as i32) as usize;
            data.replace_range(start..start + ORIGINAL.len(), ORIGINAL);
        }
        data
    }

    /// The numbers from 1 to `count` in random order.
    pub(super) fn permutation(&mut self, count: i32) -> Vec<i32> {
        let mut numbers = Vec::from_iter(1..=count);
        for last in 1..count {
            numbers.swap(last as usize, self.uniform(0, last) as usize);
        }
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_names_are_those_of_the_specification() {
        assert_eq!([371, 40].map(last_name), ["PRICALLYOUGHT", "BARPRESBAR"]);
    }

    #[test]
    fn nurand_favours_the_numbers_whose_low_bits_are_set() {
        let mut draw = Draw::new(1, 0, Purpose::Keys);
        let mut counts = [0; 1000];
        for _ in 0..100_000 {
            counts[draw.nurand(255, 7, 0, 999) as usize] += 1;
        }
        // 3^8 of the 256,000 pairs give 255, and one gives 256.
        assert!((2400..2750).contains(&counts[255 + 7]), "{counts:?}");
        assert!(counts[256 + 7] < 5, "{counts:?}");
    }
}
