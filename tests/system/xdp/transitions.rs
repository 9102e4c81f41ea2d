//! Reloads, failed attempts to attach and the death of the process, all under load.

use signpost_testkit::demo::DEADLINE;
use signpost_testkit::frames::FrameClient;
use signpost_testkit::veth::{SERVER, VethPair};
use signpost_testkit::{check_equal, wait_for};
use signpost_xdp::assembler::{Assembler, XdpAction};
use signpost_xdp::bpf::{Link, Program};
use signpost_xdp::interface::Interface;
use signpost_xdp::socket::XdpSocket;

use super::load::Load;
use super::server::{Files, QUEUES, SOCKETS, SOURCES, WORKER, XdpServer, answer_data, query, server_address};

const FAILURES: &str = "signpost_xdp_attach_failures_total";
const WARNING: &str = "cannot use XDP on veth1";

/// Waits until the workers have answered further queries of a running load.
fn wait_for_workers(server: &XdpServer<'_>) {
    server.wait_for_queues(QUEUES);
    let before = server.packets();
    wait_for("answers from the workers", DEADLINE, || check_equal(server.packets() > before, true));
}

/// Waits until the server has failed to attach twice, and returns its only warning about that.
fn wait_for_warning(server: &XdpServer<'_>) -> String {
    wait_for("two failed attempts", DEADLINE, || check_equal(server.metric(FAILURES, "").min(2), 2));
    assert_eq!(server.metric("signpost_xdp_queues", ""), 0);
    let log = server.log();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains(WARNING)).collect();
    assert!(warnings.len() == 1 && warnings[0].contains("WARN"), "{log}");
    warnings[0].to_owned()
}

#[test]
fn reloads_lose_no_query() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let load = Load::start(&pair);
    let reload_with = |from, to| {
        server.files.edit_config(from, to);
        server.reload();
        load.advance();
    };
    let program = pair.xdp_program();
    reload_with("ttl: 30", "ttl: 40");
    wait_for_workers(&server);
    assert_eq!(pair.xdp_program(), program, "an unrelated change keeps the program");
    for _ in 0..2 {
        reload_with("xdp: veth1", "xdp: {interface: veth1, copy: true}");
        wait_for_workers(&server);
        reload_with("xdp: {interface: veth1, copy: true}", "xdp: null");
        wait_for("an interface without a program", DEADLINE, || check_equal(pair.xdp_program(), None));
        load.advance();
        reload_with("xdp: null", "xdp: veth1");
        wait_for_workers(&server);
    }
    load.assert_no_loss();
}

/// All ports lose queries while no process runs. The ports with XDP answer again as soon as the one without it.
#[test]
fn a_killed_process_leaves_no_program_behind() {
    let pair = VethPair::new(QUEUES);
    let killed = XdpServer::start(&pair, Files::new());
    let load = Load::start(&pair);
    wait_for_workers(&killed);
    let last_round_before = load.advance();
    killed.process.kill();
    wait_for("an interface without a program", DEADLINE, || check_equal(pair.xdp_program(), None));
    let server = XdpServer::start_with(&pair, Files::new(), XdpServer::CAPABILITIES);
    let first_round_after = load.advance();
    wait_for_workers(&server);
    let losses = load.finish(first_round_after);
    let of_sockets = losses.iter().filter(|loss| loss.server.port() == SOCKETS);
    let outage = last_round_before..=of_sockets.map(|loss| loss.round).max().expect("the sockets lose queries");
    let others: Vec<_> = losses.iter().filter(|loss| !outage.contains(&loss.round)).collect();
    assert!(others.is_empty() && *outage.end() < first_round_after, "outage in the rounds {outage:?}: {others:?}");
}

#[test]
fn the_sockets_answer_while_another_program_is_attached() {
    let pair = VethPair::new(QUEUES);
    let mut code = Assembler::default();
    code.exit_with(XdpAction::Pass);
    let other = Program::load(&code.finish()).expect("a valid program");
    let interface = pair.server.enter(|| Interface::find(SERVER.interface)).expect("the interface exists");
    let link = pair.server.enter(|| Link::attach(&other, interface.index)).expect("the interface has no program");
    let program = pair.xdp_program();
    let server = XdpServer::start_with(&pair, Files::new(), XdpServer::CAPABILITIES);
    let load = Load::start(&pair);
    let warning = wait_for_warning(&server);
    assert!(warning.contains("another XDP program is attached"), "{warning}");
    assert_eq!(pair.xdp_program(), program, "the other program stays attached");
    drop(link);
    wait_for_workers(&server);
    load.assert_no_loss();
}

#[test]
fn the_sockets_answer_while_another_instance_has_the_queues() {
    let pair = VethPair::new(QUEUES);
    let files = Files::new();
    files.edit_config(":530", ":540");
    files.edit_config("{address: '127.0.0.1:8055'}", "off");
    let other = XdpServer::start_with(&pair, files, XdpServer::CAPABILITIES);
    wait_for("the other program", DEADLINE, || check_equal(other.log().contains("XDP is active"), true));
    let program = pair.xdp_program();
    let server = XdpServer::start_with(&pair, Files::new(), XdpServer::CAPABILITIES);
    let load = Load::start(&pair);
    let warning = wait_for_warning(&server);
    assert!(warning.contains("another XDP program is attached"), "{warning}");
    assert_eq!(pair.xdp_program(), program, "the other program stays attached");
    assert!(other.process.terminate(DEADLINE).success(), "{}", other.log());
    wait_for_workers(&server);
    load.assert_no_loss();
    assert!(server.log().contains("XDP is active on veth1"));
}

#[test]
fn the_sockets_answer_while_another_socket_has_a_queue() {
    let pair = VethPair::new(QUEUES);
    let other = pair.server.enter(|| XdpSocket::bind(Interface::find("veth1").unwrap().index, 1, true).unwrap());
    let server = XdpServer::start_with(&pair, Files::new(), XdpServer::CAPABILITIES);
    let load = Load::start(&pair);
    let warning = wait_for_warning(&server);
    assert!(warning.contains("another AF_XDP socket uses queue 1"), "{warning}");
    drop(other);
    wait_for_workers(&server);
    load.assert_no_loss();
}

#[test]
fn the_sockets_answer_without_capabilities() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start_with(&pair, Files::new(), "-all");
    let load = Load::start(&pair);
    let warning = wait_for_warning(&server);
    assert!(warning.contains("CAP_"), "{warning}");
    load.assert_no_loss();
    assert_eq!(pair.xdp_program(), None);
}

#[test]
fn an_interface_is_used_as_soon_as_it_has_the_configured_name() {
    let pair = VethPair::new(QUEUES);
    let files = Files::new();
    files.edit_config("veth1", "later");
    let server = XdpServer::start_with(&pair, files, XdpServer::CAPABILITIES);
    let load = Load::start(&pair);
    wait_for("a warning", DEADLINE, || check_equal(server.log().contains("cannot use XDP on later"), true));
    load.advance();
    pair.server.run("ip link property add dev veth1 altname later");
    server.wait_for_metric("signpost_xdp_queues", r#"interface="later""#, QUEUES as u64);
    load.assert_no_loss();
    assert!(server.packets() > 0);
}

#[test]
fn a_recreated_interface_is_used_with_its_new_queues() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    pair.disconnect();
    server.wait_for_queues(0);
    pair.connect(QUEUES + 1);
    server.wait_for_queues(QUEUES + 1);
    let client = FrameClient::open(&pair);
    for source in SOURCES {
        let reply = client.exchange(source, server_address(source.ip(), WORKER), &query("one.n A").to_vec());
        assert!(reply.has_valid_checksums && answer_data(&reply.payload) == ["8.8.1.1"], "{reply:02x?}");
    }
    server.wait_for_metric("signpost_xdp_packets_total", "", 2);
}
