//! Reads zone files from the disk.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use signpost_core::dns::names::Name;
use signpost_core::dns::zonefile::{self, ZoneData, ZoneFileError, ZoneFileFault};
use signpost_core::settings::{Config, ZoneConfig};

/// Returns the static records of all zones in their order, or the first reason why they cannot be served.
pub fn load_zones(config: &Config) -> Result<Vec<ZoneData>, String> {
    let zones: Result<Vec<_>, _> = config.zones.iter().map(|zone| zone_data(config, zone)).collect();
    let zones = zones.map_err(|error| error.to_string())?;
    if let Some(problem) = zonefile::check_delegations(&zones, &[]).first() {
        return Err(problem.to_string());
    }
    for (zone, data) in config.zones.iter().zip(&zones) {
        super::signing::check_records(zone, data)?;
    }
    Ok(zones)
}

/// Returns the static records of a zone: those of its zone file, or else generated ones. This blocks the thread.
pub fn zone_data(config: &Config, zone: &ZoneConfig) -> Result<ZoneData, ZoneFileError> {
    match &zone.file {
        Some(file) => load_zone(file, &zone.name),
        None => zonefile::parse(&config.generated_zone_file(&zone.name), &zone.name, Path::new("nameServers")),
    }
}

/// Reads and checks the zone file of the zone `apex`, with the files that it includes. This blocks the thread.
pub fn load_zone(path: &Path, apex: &Name) -> Result<ZoneData, ZoneFileError> {
    zonefile::load(path, apex, read_file)
}

fn read_file(path: &Path, limit: u64) -> Result<Vec<u8>, ZoneFileFault> {
    // Checked before opening, because opening a pipe would block until it has a writer.
    if !fs::metadata(path).map_err(unopened)?.is_file() {
        return Err(ZoneFileFault::NotAFile);
    }
    let mut octets = Vec::new();
    File::open(path).and_then(|file| file.take(limit).read_to_end(&mut octets)).map_err(unopened)?;
    Ok(octets)
}

fn unopened(error: io::Error) -> ZoneFileFault {
    ZoneFileFault::Unopened { why: error.to_string() }
}

#[cfg(test)]
mod tests {
    use signpost_core::dns::zonefile::{MAX_INCLUDED_FILES, MAX_RECORDS, MAX_ZONE_FILE_SIZE};

    use super::*;

    const HEAD: &str = "$TTL 300\n@ SOA ns1 hostmaster 7 1h 15m 1w 1h\n@ NS ns1\nns1 A 192.0.2.1\n";

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    #[test]
    fn included_files_keep_the_origin_and_owner_of_the_including_file() {
        let directory = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| std::fs::write(directory.path().join(file), text).unwrap();
        std::fs::create_dir(directory.path().join("sub")).unwrap();
        let load = |text: &str| {
            write("x.zone", &format!("{HEAD}{text}"));
            load_zone(&directory.path().join("x.zone"), &name("example.com"))
        };
        write(
            "sub/a.zone",
            " TXT \"owner of the including file\"\na A 192.0.2.2\n$ORIGIN deep.example.com.\n$INCLUDE b.zone\n",
        );
        write("sub/b.zone", "b A 192.0.2.3\nb A 192.0.2.3\n");
        let zone =
            load("here A 192.0.2.1\n$INCLUDE sub/a.zone sub\n AAAA 2001:db8::1\nrelative A 192.0.2.4\n").unwrap();
        let owners: Vec<String> =
            zone.sets.keys().map(|owner| owner.to_string().replace(".example.com.", "")).collect();
        let mut expected = ["example.com.", "ns1", "here", "a.sub", "b.deep", "relative"];
        expected.sort_by_key(|owner| owners.iter().position(|found| found == owner));
        assert_eq!(owners, expected);
        let types: Vec<u16> = zone.sets[&name("here.example.com")].iter().map(|set| set.rtype).collect();
        assert_eq!(types, [1, 16, 28]);
        let in_directory = |text: &str| format!("{}/{text}", directory.path().display());
        let warnings: Vec<String> = zone.warnings.iter().map(ToString::to_string).collect();
        assert!(
            warnings.len() == 1 && warnings[0].starts_with(&in_directory("sub/b.zone:2: the A record")),
            "{warnings:?}"
        );

        // Errors name the file that has to be changed.
        write("bad.zone", "\na A 192.0.2\n");
        write("latin.zone", "");
        std::fs::write(directory.path().join("latin.zone"), b"\n; \xe4\n").unwrap();
        write("cname.zone", "here CNAME ns1\n");
        write("loop.zone", "$INCLUDE loop.zone\n");
        write("missing.zone", "\n$INCLUDE sub/none.zone\n");
        for (text, expected) in [
            ("$INCLUDE \"bad.zone\"\n", "bad.zone:2: the address \"192.0.2\" is wrong"),
            ("$INCLUDE latin.zone\n", "latin.zone:2: this line is not UTF-8"),
            ("here A 192.0.2.1\n$INCLUDE cname.zone\n", "cname.zone:1: here.example.com. has a CNAME record"),
            ("$INCLUDE loop.zone\n", "loop.zone:1: more than 8 files include each other"),
            ("$INCLUDE /\n", "x.zone:5: the included file / can't be read (it is not a regular file)"),
            ("$INCLUDE sub\n", "x.zone:5: the included file "),
        ] {
            let error = load(text).unwrap_err().to_string();
            assert!(error.starts_with(&in_directory(expected)), "{text}: {error}");
        }
        let error = load("$INCLUDE missing.zone\n").unwrap_err().to_string();
        let expected =
            in_directory("missing.zone:2: the included file ") + &in_directory("sub/none.zone can't be read (No such");
        assert!(error.starts_with(&expected), "{error}");

        // The limits apply to all files together.
        write("empty.zone", "");
        let error = load(&"$INCLUDE empty.zone\n".repeat(MAX_INCLUDED_FILES + 1)).unwrap_err();
        assert_eq!(error.reason, ZoneFileFault::ManyIncludes);
        write("large.zone", &";".repeat(MAX_ZONE_FILE_SIZE as usize / 2));
        assert!(load("$INCLUDE large.zone\n").is_ok());
        assert_eq!(load("$INCLUDE large.zone\n$INCLUDE large.zone\n").unwrap_err().reason, ZoneFileFault::LongFile);
        write("many.zone", &"a TXT x\n".repeat(MAX_RECORDS / 2));
        assert_eq!(load("$INCLUDE many.zone\n$INCLUDE many.zone\n").unwrap_err().reason, ZoneFileFault::ManyRecords);
    }

    #[test]
    fn unreadable_files_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let apex = name("example.com");
        let path = dir.path().join("x.zone");
        let error = load_zone(&path, &apex).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{}: the zone file can't be read", path.display())), "{error}");
        assert_eq!(load_zone(dir.path(), &apex).unwrap_err().reason, ZoneFileFault::NotAFile);
        std::fs::write(&path, HEAD).unwrap();
        assert_eq!(load_zone(&path, &apex).unwrap().soa.serial, 7);
        std::fs::write(&path, b"; a\n; \xe4\n").unwrap();
        let error = load_zone(&path, &apex).unwrap_err();
        assert_eq!((error.line, error.reason), (Some(2), ZoneFileFault::NotUtf8));
        let file = std::fs::File::create(&path).unwrap();
        file.set_len(MAX_ZONE_FILE_SIZE + 1).unwrap();
        assert_eq!(load_zone(&path, &apex).unwrap_err().reason, ZoneFileFault::LongFile);
    }
}
