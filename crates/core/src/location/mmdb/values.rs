//! Data section of a MaxMind DB file, which has typed values similar to those of JSON.

use std::cell::Cell;

use super::Damage;

/// Maximum number of values that are decoded for one record. With pointers, a small file could otherwise cause endless work.
const MAX_VALUES: usize = 100_000;

const POINTER: u8 = 1;
const STRING: u8 = 2;
const DOUBLE: u8 = 3;
const BYTES: u8 = 4;
const UINT16: u8 = 5;
const UINT32: u8 = 6;
const MAP: u8 = 7;
const INT32: u8 = 8;
const UINT64: u8 = 9;
const UINT128: u8 = 10;
const ARRAY: u8 = 11;
const BOOLEAN: u8 = 14;
const FLOAT: u8 = 15;

/// Value as far as Signpost needs it. The entries of a map and the items of an array follow it in the section.
#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    Number(f64),
    /// Text, which is not checked to be UTF-8.
    Text(&'a [u8]),
    /// Map with this number of entries.
    Map(usize),
    /// Array with this number of items.
    Array(usize),
    /// Offset of a value that is stored elsewhere in the section.
    Pointer(usize),
    Other,
}

/// Value of a map's entry. It is only decoded on request, because following its pointer is slow, and most values are not used.
#[derive(Clone, Copy)]
pub(super) struct StoredValue<'a, 'b> {
    section: &'a [u8],
    position: usize,
    /// Number of values that may still be decoded for the record.
    budget: &'b Cell<usize>,
}

/// Passes the keys and values of the map at `offset` to `visit`. Another type of value has none.
pub(super) fn visit_entries<'a>(
    section: &'a [u8],
    offset: usize,
    visit: impl FnMut(&'a [u8], StoredValue<'a, '_>) -> Result<(), Damage>,
) -> Result<(), Damage> {
    StoredValue { section, position: offset, budget: &Cell::new(MAX_VALUES) }.visit_entries(visit)
}

impl<'a, 'b> StoredValue<'a, 'b> {
    /// Returns the value, or the target if it is a pointer.
    pub fn decode(mut self) -> Result<Value<'a>, Damage> {
        self.enter()
    }

    /// Passes the keys and values of a map to `visit`. Another type of value has none.
    pub fn visit_entries(
        mut self,
        mut visit: impl FnMut(&'a [u8], StoredValue<'a, 'b>) -> Result<(), Damage>,
    ) -> Result<(), Damage> {
        let Value::Map(count) = self.enter()? else { return Ok(()) };
        for _ in 0..count {
            let key = match self.value()? {
                Value::Pointer(position) => StoredValue { position, ..self }.value()?,
                key => key,
            };
            let Value::Text(key) = key else { return Err(Damage("the key of a map is no text")) };
            visit(key, self)?;
            self.skip()?;
        }
        Ok(())
    }

    /// Reads the value or the target of its pointer, and moves to its content.
    #[inline(always)]
    fn enter(&mut self) -> Result<Value<'a>, Damage> {
        match self.value()? {
            Value::Pointer(target) => {
                self.position = target;
                self.value()
            }
            value => Ok(value),
        }
    }

    /// Moves to the next value, behind the entries or items of this one.
    #[inline(always)]
    fn skip(&mut self) -> Result<(), Damage> {
        let mut pending = 1_usize;
        while pending > 0 {
            pending = (pending - 1).saturating_add(self.value()?.content_count());
        }
        Ok(())
    }

    /// Reads one value without its entries or items, and moves behind it.
    #[inline(always)]
    fn value(&mut self) -> Result<Value<'a>, Damage> {
        self.budget.set(self.budget.get().checked_sub(1).ok_or(Damage("a record is too large"))?);
        let control = self.unsigned(1)? as u8;
        let kind = match control >> 5 {
            POINTER => return self.pointer(control),
            0 => (self.unsigned(1)? as u8).saturating_add(MAP),
            kind => kind,
        };
        let size = match control & 0x1F {
            29 => 29 + self.unsigned(1)? as usize,
            30 => 285 + self.unsigned(2)? as usize,
            31 => 65_821 + self.unsigned(3)? as usize,
            size => usize::from(size),
        };
        Ok(match (kind, size) {
            (MAP, _) => Value::Map(size),
            (ARRAY, _) => Value::Array(size),
            (STRING, _) => Value::Text(self.take(size)?),
            (DOUBLE, 8) => Value::Number(f64::from_bits(self.unsigned(size)?)),
            (FLOAT, 4) => Value::Number(f32::from_bits(self.unsigned(size)? as u32).into()),
            (UINT16 | UINT32 | UINT64, ..=8) => Value::Number(self.unsigned(size)? as f64),
            (INT32, ..=4) => Value::Number((self.unsigned(size)? as i32).into()),
            (BYTES | UINT128, _) => self.take(size).map(|_| Value::Other)?,
            // The size is the value.
            (BOOLEAN, _) => Value::Other,
            _ => return Err(Damage("a value has an unknown type or a wrong size")),
        })
    }

    #[inline(always)]
    fn pointer(&mut self, control: u8) -> Result<Value<'a>, Damage> {
        let high_bits = u64::from(control & 0b111);
        let target = match control >> 3 & 0b11 {
            0 => high_bits << 8 | self.unsigned(1)?,
            1 => 2_048 + (high_bits << 16 | self.unsigned(2)?),
            2 => 526_336 + (high_bits << 24 | self.unsigned(3)?),
            _ => self.unsigned(4)?,
        };
        Ok(Value::Pointer(target as usize))
    }

    /// Reads a big-endian number of at most 8 bytes.
    fn unsigned(&mut self, size: usize) -> Result<u64, Damage> {
        Ok(self.take(size)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8], Damage> {
        let bytes = self.section.get(self.position..).and_then(|rest| rest.get(..size));
        let bytes = bytes.ok_or(Damage("a value is outside of the data section"))?;
        self.position += size;
        Ok(bytes)
    }
}

impl Value<'_> {
    /// Returns the number of values that directly belong to this one.
    fn content_count(self) -> usize {
        match self {
            Value::Map(entries) => 2 * entries,
            Value::Array(items) => items,
            _ => 0,
        }
    }
}
