//! Values with their length in front, of which all packed forms consist.

use std::time::Duration;

use crate::model::Moment;

/// Remaining bytes of a packed value. All of them were written by the index and are therefore well-formed.
pub(super) struct PackedReader<'a>(pub &'a [u8]);

impl<'a> PackedReader<'a> {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(super) fn read_bytes(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> [u8; N] {
        self.read_bytes(N).try_into().expect("`read_bytes` returns the requested length")
    }

    #[inline]
    pub(super) fn byte(&mut self) -> u8 {
        let [byte] = self.array();
        byte
    }

    #[inline]
    pub(super) fn moment(&mut self) -> Moment {
        let seconds = u64::from_le_bytes(self.array());
        Moment(Duration::new(seconds, u32::from_le_bytes(self.array())))
    }

    /// Returns a value with its length in front.
    #[inline]
    pub(super) fn sized(&mut self) -> &'a [u8] {
        let byte = self.byte();
        if byte & 0x80 == 0 { self.read_bytes(byte.into()) } else { self.long_sized(byte) }
    }

    /// Returns a value whose length takes several bytes; `first` is the first of them.
    #[cold]
    fn long_sized(&mut self, first: u8) -> &'a [u8] {
        let (mut length, mut shift) = (usize::from(first & 0x7F), 7);
        loop {
            let byte = self.byte();
            length |= usize::from(byte & 0x7F) << shift;
            shift += 7;
            if byte & 0x80 == 0 {
                return self.read_bytes(length);
            }
        }
    }
}

/// Writes the output of `write` with its length in front.
pub(super) fn write_sized(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.push(0);
    write(out);
    let mut length = out.len() - at - 1;
    let mut end = at;
    // Nearly every value is shorter than 128 bytes. A longer value is moved, because its length takes more
    // bytes.
    while length >= 0x80 {
        out[end] = length as u8 | 0x80;
        length >>= 7;
        end += 1;
        out.insert(end, 0);
    }
    out[end] = length as u8;
}

/// Decodes items until the bytes end.
pub(super) fn items<'a, T>(bytes: &'a [u8], read: impl Fn(&mut PackedReader<'a>) -> T) -> impl Iterator<Item = T> {
    let mut bytes = PackedReader(bytes);
    std::iter::from_fn(move || (!bytes.is_empty()).then(|| read(&mut bytes)))
}
