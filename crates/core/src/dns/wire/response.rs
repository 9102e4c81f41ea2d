//! Writer for responses. A response replaces its query in the same buffer.

use super::{
    COOKIE_LENGTH, Edns, ExtendedError, HEADER_LENGTH, MAX_TCP_MESSAGE, MAX_UDP_PAYLOAD, MIN_UDP_PAYLOAD, OPT_LENGTH,
    Rcode, option, read_u16, rtype,
};

/// Length of an extended error option without text, in octets.
const EXTENDED_ERROR_LENGTH: usize = 6;
/// Length of an edns-tcp-keepalive option with its time-out, in octets.
const KEEPALIVE_LENGTH: usize = 6;

/// EDNS data of a response.
#[derive(Debug, Clone, Copy)]
pub struct ResponseOptions<'a> {
    /// OPT record of the query. A client subnet in it is repeated in the response.
    pub edns: Option<Edns>,
    /// Server identity, which is returned if the query requests an NSID.
    pub server: Option<&'a [u8]>,
    /// Idle time-out of the connection in units of 100 ms (RFC 7828); only for TCP.
    pub keepalive: Option<u16>,
    /// Client and server cookie (RFC 7873). Set if and only if `edns` has a cookie.
    pub cookie: Option<[u8; COOKIE_LENGTH]>,
}

impl ResponseOptions<'_> {
    /// Returns the length of the OPT record without an extended error.
    fn reserve(&self) -> usize {
        let Some(edns) = self.edns else { return 0 };
        let nsid = match self.server {
            Some(server) if edns.nsid => 4 + server.len(),
            _ => 0,
        };
        let keepalive = if edns.keepalive && self.keepalive.is_some() { KEEPALIVE_LENGTH } else { 0 };
        let subnet = edns.subnet.map_or(0, |subnet| subnet.octet_count());
        OPT_LENGTH + nsid + keepalive + subnet + edns.cookie_octet_count()
    }
}

/// Writer that appends records after the question within the size limit.
///
/// Records are passed in wire format with their number. If a set does not fit, the caller omits it, or writes a
/// part of it and calls [`MessageWriter::set_truncated`].
pub struct MessageWriter<'a> {
    buffer: &'a mut [u8],
    question_end: usize,
    at: usize,
    limit: usize,
    accepts_subset: bool,
    counts: [u16; 3],
    authoritative: bool,
    truncated: bool,
    rcode: Rcode,
    extended: Option<ExtendedError>,
    /// SCOPE PREFIX-LENGTH of the client subnet (RFC 7871).
    scope: u8,
    options: ResponseOptions<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageSection {
    Answer = 0,
    Authority = 1,
    Additional = 2,
}

impl<'a> MessageWriter<'a> {
    /// Creates a writer. `buffer` starts with the query, whose question ends at `question_end`.
    pub fn new(
        buffer: &'a mut [u8],
        question_end: usize,
        stream: bool,
        options: ResponseOptions<'a>,
    ) -> MessageWriter<'a> {
        let max_size = match (stream, options.edns) {
            (true, _) => MAX_TCP_MESSAGE,
            (false, Some(edns)) => usize::from(edns.payload).clamp(MIN_UDP_PAYLOAD, MAX_UDP_PAYLOAD),
            (false, None) => MIN_UDP_PAYLOAD,
        };
        let max_size = max_size.min(buffer.len());
        let mut options = options;
        let mut reserve = options.reserve();
        // A long identity and a long name can exceed 512 octets together. The identity is then omitted.
        if question_end + reserve > max_size
            && let Some(edns) = &mut options.edns
        {
            edns.nsid = false;
            reserve = options.reserve();
        }
        MessageWriter {
            limit: max_size.saturating_sub(reserve),
            accepts_subset: !stream && max_size <= MIN_UDP_PAYLOAD,
            buffer,
            question_end,
            at: question_end,
            counts: [0; 3],
            authoritative: false,
            truncated: false,
            rcode: Rcode::NoError,
            extended: None,
            scope: 0,
            options,
        }
    }

    /// Takes over a complete response of `length` octets that is already in the buffer, to append further records. Its OPT
    /// record must be the one for this writer's options, and must be its only additional record.
    #[inline]
    pub fn resume(&mut self, length: usize) {
        self.at = length - self.options.reserve();
        self.counts = [read_u16(self.buffer, 6), read_u16(self.buffer, 8), 0];
        self.authoritative = true;
    }

    pub fn set_authoritative(&mut self, aa: bool) {
        self.authoritative = aa;
    }

    pub fn set_rcode(&mut self, rcode: Rcode) {
        self.rcode = rcode;
    }

    pub fn set_extended_error(&mut self, error: ExtendedError) {
        self.extended = Some(error);
    }

    /// Declares the answer valid only for clients that share the first `scope` bits of the client subnet (RFC 7871). With
    /// several calls, the longest scope counts.
    pub fn narrow_scope(&mut self, scope: u8) {
        self.scope = self.scope.max(scope);
    }

    pub fn free_space(&self) -> usize {
        self.limit.saturating_sub(self.at)
    }

    /// Reports whether an answer that is too long should list fewer addresses instead of being marked as truncated.
    ///
    /// This applies to clients that accept at most 512 octets over UDP. Many of them do not repeat truncated queries over
    /// TCP.
    pub fn accepts_subset(&self) -> bool {
        self.accepts_subset
    }

    /// Returns the position of the next octet in the message.
    pub fn position(&self) -> usize {
        self.at
    }

    /// Reserves `length` octets for `count` records of a section. The caller fills them. Returns `None` if
    /// there is no space.
    #[inline]
    pub fn reserve_records(&mut self, section: MessageSection, length: usize, count: u16) -> Option<&mut [u8]> {
        if length > self.free_space() {
            return None;
        }
        let at = self.at;
        self.at += length;
        self.counts[section as usize] += count;
        Some(&mut self.buffer[at..at + length])
    }

    /// Appends records in wire format. Returns false and writes nothing if there is no space.
    #[must_use]
    pub fn append(&mut self, section: MessageSection, records: &[u8], count: u16) -> bool {
        match self.reserve_records(section, records.len(), count) {
            Some(target) => {
                target.copy_from_slice(records);
                true
            }
            None => false,
        }
    }

    /// Lowers the TTLs of all records after offset `from` of the message to at most `ttl`. The owner name of each of these
    /// records must be a compression pointer.
    pub fn limit_ttls(&mut self, from: usize, ttl: u32) {
        let mut at = from;
        while at < self.at {
            let field = &mut self.buffer[at + 6..at + 10];
            let current = u32::from_be_bytes([field[0], field[1], field[2], field[3]]);
            field.copy_from_slice(&current.min(ttl).to_be_bytes());
            at += 12 + usize::from(u16::from_be_bytes([self.buffer[at + 10], self.buffer[at + 11]]));
        }
    }

    /// Returns the message so far, for reading names in it.
    pub fn message(&self) -> &[u8] {
        &self.buffer[..self.at]
    }

    /// Returns the records from offset `from` of the message on.
    pub fn records_mut(&mut self, from: usize) -> &mut [u8] {
        &mut self.buffer[from..self.at]
    }

    /// Sets TC, because a required RRset is incomplete (RFC 2181 section 9). The records that fit stay in the
    /// message for clients that ignore TC.
    pub fn set_truncated(&mut self) {
        self.truncated = true;
    }

    /// Removes all records.
    pub fn clear(&mut self) {
        self.at = self.question_end;
        self.counts = [0; 3];
    }

    /// Turns the response into one without records that has this response code and TC bit.
    pub fn abandon(&mut self, rcode: Rcode, truncated: bool) {
        self.clear();
        self.rcode = rcode;
        self.truncated = truncated;
        self.authoritative = rcode == Rcode::NoError;
    }

    pub fn is_truncated(&self) -> bool {
        self.truncated
    }

    /// Writes the OPT record and the header, and returns the length of the message.
    pub fn finish(mut self) -> usize {
        self.write_opt();
        let [answers, authority, additional] = self.counts;
        let questions = u16::from(self.question_end > HEADER_LENGTH);
        let header = &mut self.buffer[..HEADER_LENGTH];
        // OPCODE and RD are copied from the query (RFC 1035 section 4.1.1). AD, CD and Z are cleared (RFC
        // 4035 section 3.1.6).
        header[2] = 0x80 | header[2] & 0x79 | u8::from(self.authoritative) << 2 | u8::from(self.truncated) << 1;
        header[3] = self.rcode as u8 & 0x0F;
        header[4..6].copy_from_slice(&questions.to_be_bytes());
        header[6..8].copy_from_slice(&answers.to_be_bytes());
        header[8..10].copy_from_slice(&authority.to_be_bytes());
        header[10..12].copy_from_slice(&additional.to_be_bytes());
        self.at
    }

    fn write_opt(&mut self) {
        let Some(edns) = self.options.edns else { return };
        let start = self.at;
        let space = self.free_space();
        let extended_rcode = (self.rcode as u16 >> 4) as u8;
        let dnssec_ok = if edns.dnssec_ok { 0x80 } else { 0 };
        let payload = (MAX_UDP_PAYLOAD as u16).to_be_bytes();
        let fixed = [0, 0, rtype::OPT as u8, payload[0], payload[1], extended_rcode, 0, dnssec_ok, 0, 0, 0];
        self.put(&fixed);
        if edns.nsid
            && let Some(server) = self.options.server
        {
            self.put(&option::NSID.to_be_bytes());
            self.put(&(server.len() as u16).to_be_bytes());
            self.put(server);
        }
        if edns.keepalive
            && let Some(timeout) = self.options.keepalive
        {
            self.put(&option::TCP_KEEPALIVE.to_be_bytes());
            self.put(&2u16.to_be_bytes());
            self.put(&timeout.to_be_bytes());
        }
        if let Some(subnet) = edns.subnet {
            let length = subnet.octet_count();
            subnet.write(&mut self.buffer[self.at..self.at + length], self.scope);
            self.at += length;
        }
        if let Some(error) = self.extended
            && space >= EXTENDED_ERROR_LENGTH
        {
            self.put(&option::EXTENDED_ERROR.to_be_bytes());
            self.put(&2u16.to_be_bytes());
            self.put(&(error as u16).to_be_bytes());
        }
        // Always the last option, where `Responder` finds it.
        if let Some(cookie) = self.options.cookie {
            self.put(&cookie_option(&cookie));
        }
        let rdata = (self.at - start - OPT_LENGTH) as u16;
        self.buffer[start + 9..start + 11].copy_from_slice(&rdata.to_be_bytes());
        self.counts[MessageSection::Additional as usize] += 1;
    }

    fn put(&mut self, bytes: &[u8]) {
        self.buffer[self.at..self.at + bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
    }
}

/// Returns a COOKIE option with this value.
#[inline]
pub fn cookie_option(value: &[u8; COOKIE_LENGTH]) -> [u8; 4 + COOKIE_LENGTH] {
    let mut octets = [0; 4 + COOKIE_LENGTH];
    octets[..4].copy_from_slice(&[0, option::COOKIE as u8, 0, COOKIE_LENGTH as u8]);
    octets[4..].copy_from_slice(value);
    octets
}
