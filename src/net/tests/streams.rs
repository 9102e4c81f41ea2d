//! TCP connections: framing, time-outs and limits.

use super::*;

#[tokio::test]
async fn pipelined_queries_are_answered_in_order() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let all: Vec<u8> = (0..10_000).flat_map(|id| frame(&query(id))).collect();
    let (mut reader, mut writer) = stream.split();
    let write = async {
        // The size of these pieces matches no frame.
        for piece in all.chunks(1237) {
            writer.write_all(piece).await.unwrap();
        }
    };
    let read = async {
        for id in 0..10_000 {
            let mut message = vec![0; usize::from(reader.read_u16().await.unwrap())];
            reader.read_exact(&mut message).await.unwrap();
            assert_answers(&message, id);
        }
    };
    timeout(DEADLINE, async { tokio::join!(write, read) }).await.expect("the server answers all queries");
    assert_eq!(
        server.metric(r#"signpost_queries_total{rcode="REFUSED",transport="tcp",view="external",zone="none"}"#),
        10_000
    );
    server.stop().await;
}

#[tokio::test]
async fn slow_and_long_messages_are_answered() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for octet in frame(&query(1)) {
        stream.write_all(&[octet]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert_answers(&read_answer(&mut stream).await, 1);
    let mut longest = query(2);
    longest.resize(65_535, 0);
    stream.write_all(&frame(&longest)).await.unwrap();
    assert_answers(&read_answer(&mut stream).await, 2);
    exchange_tcp(&mut stream, 3).await;
    server.stop().await;
}

#[tokio::test]
async fn a_non_query_closes_the_connection_after_pending_answers() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(10)));
    for (count, nonsense) in (1..).zip([&[][..], &[0; 11], &[0x80; 40]]) {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let mut octets = frame(&query(1));
        octets.extend(frame(nonsense));
        octets.extend(frame(&query(2)));
        stream.write_all(&octets).await.unwrap();
        assert_answers(&read_answer(&mut stream).await, 1);
        assert_closed(&mut stream).await;
        drop(stream);
        server.wait_until_closed(CloseReason::NotAQuery, count).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn closes_are_counted_by_reason() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    drop(stream);
    server.wait_until_closed(CloseReason::PeerClosed, 1).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&frame(&query(1))[..9]).await.unwrap();
    drop(stream);
    server.wait_until_closed(CloseReason::ConnectionLost, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn the_first_message_has_a_timeout() {
    let server =
        start_streams(StreamTiming { first_message: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let mut silent = TcpStream::connect(server.address).await.unwrap();
    let mut slow = TcpStream::connect(server.address).await.unwrap();
    slow.write_all(&frame(&query(1))[..9]).await.unwrap();
    assert_closed(&mut silent).await;
    assert_closed(&mut slow).await;
    server.wait_until_closed(CloseReason::FirstMessageTimeout, 2).await;
    server.stop().await;
}

#[tokio::test]
async fn later_messages_have_a_timeout() {
    let server = start_streams(StreamTiming { message: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    stream.write_all(&[0]).await.unwrap();
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 1).await;
    // The second message starts in the same segment in which the first one ends.
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut octets = frame(&query(1));
    octets.extend(&frame(&query(2))[..20]);
    stream.write_all(&octets).await.unwrap();
    assert_answers(&read_answer(&mut stream).await, 1);
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 2).await;
    server.stop().await;
}

/// Lets this time pass for the server, after it has read everything that was sent.
async fn pass_time(duration: Duration) {
    tokio::time::pause();
    // In each sleep, the runtime first polls the sockets and then advances its clock.
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(duration).await;
    tokio::time::resume();
}

#[tokio::test]
async fn lost_segments_do_not_close_the_connection() {
    let server = start_streams(StreamTiming::new(EXTERNAL, &limits()), Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    server.wait_until("an open connection", |s| s.connections.open() == 1).await;
    // The first message, and later ones that are interrupted in their length and in their header.
    for (id, received) in [(1, 0), (2, 1), (3, 9)] {
        let octets = frame(&query(id));
        stream.write_all(&octets[..received]).await.unwrap();
        pass_time(Duration::from_secs(4)).await;
        stream.write_all(&octets[received..]).await.unwrap();
        assert_answers(&read_answer(&mut stream).await, id);
    }
    stream.write_all(&[0]).await.unwrap();
    pass_time(Duration::from_secs(6)).await;
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn incomplete_messages_time_out_sooner_if_the_table_is_crowded() {
    let timing = StreamTiming { message_crowded: SHORT_TIMEOUT, ..NO_TIMEOUTS };
    let server = start_streams(timing, Connections::new(10, Some(10)));
    let mut slow = Vec::new();
    for id in 0..8 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        if id % 2 == 0 {
            exchange_tcp(&mut stream, id).await;
        }
        stream.write_all(&[0]).await.unwrap();
        slow.push(stream);
    }
    server.wait_until("eight open connections", |s| s.connections.open() == 8).await;
    let _ninth = TcpStream::connect(server.address).await.unwrap();
    server.wait_until("free connections", |s| s.connections.open() <= 6).await;
    let closed = [CloseReason::FirstMessageTimeout, CloseReason::MessageTimeout];
    assert!(closed.into_iter().map(|cause| server.metrics.tcp().closed_count(cause)).sum::<u64>() >= 3);
    server.stop().await;
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let server = start_streams(StreamTiming { idle: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::IdleTimeout, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn each_query_restarts_the_idle_time() {
    let idle = Duration::from_secs(100);
    let server = start_streams(StreamTiming { idle, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    for id in 0..5 {
        exchange_tcp(&mut stream, id).await;
        pass_time(idle * 2 / 3).await;
    }
    pass_time(idle / 3).await;
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::IdleTimeout, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn idle_connections_are_closed_sooner_if_the_table_is_crowded() {
    let server =
        start_streams(StreamTiming { idle_crowded: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let mut streams = Vec::new();
    for id in 0..8 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        exchange_tcp(&mut stream, id).await;
        streams.push(stream);
    }
    assert_eq!(server.connections.open(), 8);
    // The ninth connection shortens the time-out of those that already wait.
    streams.push(TcpStream::connect(server.address).await.unwrap());
    server.wait_until("free connections", |s| s.connections.open() <= 6).await;
    assert!(server.metrics.tcp().closed_count(CloseReason::IdleTimeout) >= 3);
    server.stop().await;
}

#[tokio::test]
async fn a_full_table_closes_the_connection_idle_longest() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(2, Some(10)));
    let mut streams = Vec::new();
    for id in 0..2 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        exchange_tcp(&mut stream, id).await;
        streams.push(stream);
    }
    exchange_tcp(&mut streams[0], 3).await;
    // An incomplete message does not count as activity.
    streams[1].write_all(&[0]).await.unwrap();
    let mut third = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut third, 4).await;
    assert_closed(&mut streams[1]).await;
    exchange_tcp(&mut streams[0], 5).await;
    server.wait_until_closed(CloseReason::Evicted, 1).await;
    assert_eq!(server.metrics.tcp().open_connections(), 2);
    server.stop().await;
}

#[tokio::test]
async fn connections_per_client_are_limited() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(2)));
    let mut first = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut first, 1).await;
    let mut second = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut second, 2).await;
    let mut third = TcpStream::connect(server.address).await.unwrap();
    assert_closed(&mut third).await;
    exchange_tcp(&mut first, 3).await;
    server.wait_until_closed(CloseReason::ClientLimit, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn on_internal_listeners_the_limit_is_per_address() {
    let inside = ViewRule::Fixed(View::Internal(ClusterId(0)));
    for (view, admitted) in [(inside, true), (EXTERNAL, false)] {
        let bound = bound("127.0.0.1:0", view).with_timing(NO_TIMEOUTS);
        let server = serve(bound, Connections::new(10, Some(1)), CancellationToken::new());
        let mut one = connect_from("127.0.0.2", server.address).await;
        exchange_tcp(&mut one, 1).await;
        let mut neighbour = connect_from("127.0.0.3", server.address).await;
        if admitted {
            exchange_tcp(&mut neighbour, 2).await;
        } else {
            assert_closed(&mut neighbour).await;
        }
        server.stop().await;
    }
    assert_eq!(StreamTiming::new(inside, &limits()).idle, Duration::from_secs(30));
    assert_eq!(StreamTiming::new(EXTERNAL, &limits()).idle, Duration::from_secs(10));
}

#[tokio::test]
async fn a_peer_that_never_reads_does_not_delay_others() {
    let server = start_streams(StreamTiming { write: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, Some(10)));
    let socket = TcpSocket::new_v4().unwrap();
    // With a small buffer, the server's send buffer fills up quickly.
    socket.set_recv_buffer_size(4096).unwrap();
    let mut unread = socket.connect(server.address).await.unwrap();
    let many: Vec<u8> = (0..1000).flat_map(|id| frame(&query(id))).collect();
    let flood = async { while unread.write_all(&many).await.is_ok() {} };
    let mut other = TcpStream::connect(server.address).await.unwrap();
    let others = async {
        for id in 0..100 {
            exchange_tcp(&mut other, id).await;
        }
    };
    timeout(DEADLINE, async { tokio::join!(flood, others) }).await.expect("the connection without reads is closed");
    server.wait_until_closed(CloseReason::AnswersUnread, 1).await;
    server.stop().await;
}
