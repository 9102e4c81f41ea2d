//! Server blocks that `signpost init` writes into the configuration of CoreDNS.

use std::net::IpAddr;

/// Lines around Signpost's blocks.
const BEGIN: &str = "# begin of the block of `signpost init`\n";
const END: &str = "# end of the block of `signpost init`\n";

/// File with the resolvers of the node. Their answers are those for the Internet.
const NODE_RESOLVERS: &str = "/etc/resolv.conf";

/// Server block that forwards zones to Signpost.
pub struct ServerBlock<'a> {
    /// Names without their final dots.
    pub zones: Vec<&'a str>,
    /// Port on which CoreDNS listens.
    pub port: u16,
    /// ClusterIP of the Service signpost.
    pub address: &'a str,
    /// True if CoreDNS asks the node's resolvers while Signpost does not answer.
    pub has_fallback: bool,
}

impl<'a> ServerBlock<'a> {
    /// Recognises a block at the start of `lines` that has the same words as one of [`text`](Self::text).
    fn parse(lines: &[&'a str]) -> Option<ServerBlock<'a>> {
        let mut zones = Vec::new();
        let mut port = None;
        for key in lines.first()?.trim_end().strip_suffix('{')?.split_whitespace() {
            let (zone, number) = key.split_once(':')?;
            zones.push(zone);
            port = number.parse().ok();
        }
        let forward = lines.iter().find(|line| line.trim_start().starts_with("forward "))?;
        let address = forward.split_whitespace().nth(2).filter(|word| word.parse::<IpAddr>().is_ok())?;
        let block = ServerBlock { zones, port: port?, address, has_fallback: forward.contains(NODE_RESOLVERS) };

        let text = block.text();
        let found = lines.get(..text.lines().count())?;
        let is_same =
            text.lines().zip(found).all(|(expected, line)| expected.split_whitespace().eq(line.split_whitespace()));
        is_same.then_some(block)
    }

    fn text(&self) -> String {
        let ServerBlock { port, address, .. } = self;
        let keys: String = self.zones.iter().map(|zone| format!("{zone}:{port} ")).collect();
        let mut upstreams = (*address).to_owned();
        if self.has_fallback {
            // Signpost is listed twice, so that one lost packet causes no fallback. CoreDNS 1.14.7 ignores a repeated
            // upstream unless it is spelled differently, here with a zero before the port.
            let host = if address.contains(':') { format!("[{address}]") } else { (*address).to_owned() };
            // Nodes limit the rate of the ICMP errors for a Service without pods, so further queries wait for timeouts.
            // `max_fails 1` ends that after two failed health checks instead of three.
            upstreams +=
                &format!(" {host}:053 {NODE_RESOLVERS} {{\n        policy sequential\n        max_fails 1\n    }}");
        }
        format!("{keys}{{\n    errors\n    cache 30\n    forward . {upstreams}\n}}\n")
    }
}

/// Returns `corefile` with `blocks` at its end, between the two marker lines. Blocks without zones are omitted.
pub fn with_blocks(corefile: &str, blocks: &[ServerBlock<'_>]) -> String {
    let text: String = blocks.iter().filter(|block| !block.zones.is_empty()).map(ServerBlock::text).collect();
    if text.is_empty() {
        return corefile.to_owned();
    }
    let separator = if corefile.is_empty() || corefile.ends_with('\n') { "" } else { "\n" };
    format!("{corefile}{separator}{BEGIN}{text}{END}")
}

/// Returns the parts of `corefile` that belong to the user.
///
/// Cluster API drops all comments when it upgrades CoreDNS. A block without the marker lines therefore belongs to Signpost
/// too, if it serves only `managed_zones` and has only the lines that `signpost init` writes.
pub fn without_blocks(corefile: &str, managed_zones: &[String]) -> String {
    let unmarked = without_marked_part(corefile);
    let lines: Vec<&str> = unmarked.split_inclusive('\n').collect();
    let mut kept = String::new();
    let mut rest = &lines[..];
    while let Some(line) = rest.first() {
        // After a comma, the line continues the zones of the previous one.
        if !kept.trim_end().ends_with(',')
            && let Some(block) = ServerBlock::parse(rest)
            && block.zones.iter().all(|zone| managed_zones.iter().any(|managed| managed == zone))
        {
            rest = &rest[block.text().lines().count()..];
        } else {
            kept += line;
            rest = &rest[1..];
        }
    }
    kept
}

fn without_marked_part(corefile: &str) -> String {
    // An earlier BEGIN has lost its END, and the lines after it may be the user's.
    if let Some((before, rest)) = corefile.rsplit_once(BEGIN)
        && let Some((_, after)) = rest.split_once(END)
    {
        return format!("{before}{after}");
    }
    corefile.to_owned()
}

/// Reports whether `corefile` has `zone` as a word, in any spelling. `zone` is in lower case and has no final dot.
pub fn names_zone(corefile: &str, zone: &str) -> bool {
    let mut words = corefile.split(|character: char| !character.is_alphanumeric() && !"-._".contains(character));
    words.any(|word| word.trim_end_matches('.').eq_ignore_ascii_case(zone))
}

/// Reports whether `corefile` sends queries to the node's resolvers. Otherwise, these may be unusable or form a loop.
pub fn uses_node_resolvers(corefile: &str) -> bool {
    corefile.lines().any(|line| line.split_whitespace().take(3).eq(["forward", ".", NODE_RESOLVERS]))
}

/// Returns the port of the block for the root zone, such as 8053 in `dns://.:8053 {`. Not all distributions use port 53.
pub fn listening_port(corefile: &str) -> u16 {
    for word in corefile.split([' ', '\n', '{']) {
        let without_scheme = word.rsplit('/').next().unwrap_or(word);
        if let Some(port) = without_scheme.strip_prefix(".:").and_then(|port| port.parse().ok()) {
            return port;
        }
    }
    53
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = ".:53 {\n    errors\n    forward . /etc/resolv.conf {\n        max_concurrent 1000\n    }\n}\n";
    const PLAIN: &str = "clusterset.local:53 {\n    errors\n    cache 30\n    forward . 10.96.0.53\n}\n";

    fn managed() -> [String; 3] {
        ["clusterset.local", "fed.example.com", "fed.example.org"].map(str::to_owned)
    }

    #[test]
    fn blocks_are_recognised_in_the_format_of_corefile_migration() {
        // That library drops the comments, and puts an empty line between the blocks.
        let fallback = "\
fed.example.com:53 fed.example.org:53 {
    errors
    cache 30
    forward . fd00::35 [fd00::35]:053 /etc/resolv.conf {
        policy sequential
        max_fails 1
    }
}
";
        let other = PLAIN.replace("clusterset.local", "corp.example");
        let migrated = [ROOT, fallback, PLAIN, &other].join("\n");
        assert_eq!(without_blocks(&migrated, &managed()), format!("{ROOT}\n\n\n{other}"));
        assert_eq!(without_blocks(PLAIN.replace("    ", "\t").trim_end(), &managed()), "");
    }

    #[test]
    fn any_other_block_belongs_to_the_user() {
        for (original, edited) in [
            ("clusterset.local:53", "clusterset.local:53 corp.example:53"),
            ("clusterset.local:53", "corp.example:53,\nclusterset.local:53"),
            ("clusterset.local:53", "clusterset.local"),
            ("cache 30", "cache 10"),
            ("errors", "errors # ours"),
            ("10.96.0.53", "10.96.0.53 10.96.0.54"),
            ("10.96.0.53", "/etc/resolv.conf"),
            ("10.96.0.53", "10.96.0.53\n    log"),
            ("}\n", ""),
        ] {
            let corefile = PLAIN.replace(original, edited);
            assert_eq!(without_blocks(&corefile, &managed()), corefile);
        }
    }

    #[test]
    fn a_single_marker_line_takes_nothing_from_the_user() {
        for marker in [BEGIN, END] {
            let corefile = format!("{marker}{ROOT}");
            let block = ServerBlock { zones: vec!["former.example"], port: 53, address: "::1", has_fallback: false };
            assert_eq!(without_blocks(&with_blocks(&corefile, &[block]), &[]), corefile);
        }
    }

    /// tests/system/resolvers/documented.rs runs that block in CoreDNS.
    #[test]
    fn the_documentation_shows_the_block_with_the_fallback() {
        let zones = vec!["my-federation.my-domain.com"];
        let text = ServerBlock { zones, port: 53, address: "10.20.0.53", has_fallback: true }.text();
        assert!(include_str!("../../../docs/clients.md").contains(&text), "{text}");
    }
}
