use super::{CHUNK_BYTES, Digest, FRAME_BYTES, Reply, Request, receive, send, send_chunk};

#[test]
fn frames_are_frozen() {
    let encode = |value| hex::encode(postcard::to_vec(value).unwrap());
    let request = Request::Blob { digest: Digest::from_bytes([7; 32]), offset: 300 };
    let bytes = hex::encode(postcard::to_vec(&request).unwrap());
    assert_eq!(bytes, format!("00{}ac02", "07".repeat(32)));
    assert_eq!(encode(&Reply::Begin { size: 300 }), "00ac02");
    assert_eq!(encode(&Reply::Chunk(b"abc")), "0103616263");
    assert_eq!(encode(&Reply::End), "02");
    assert_eq!(encode(&Reply::Missing), "03");
    assert_eq!(encode(&Reply::Failed("no")), "04026e6f");
    assert_eq!(encode(&Reply::Later), "05");
}

#[tokio::test]
async fn frames_round_trip_and_eof_between_frames_is_clean() {
    let (mut client, mut server) = tokio::io::duplex(64);
    let mut buffer = Vec::new();
    send(&mut client, &mut buffer, &Reply::Chunk(b"abc")).await.unwrap();
    assert_eq!(buffer[..4], [0, 0, 0, 5]);
    drop(client);
    let timeout = std::time::Duration::from_secs(1);
    assert!(receive(&mut server, &mut buffer, timeout).await.unwrap());
    assert_eq!(postcard::from_bytes::<Reply>(&buffer).unwrap(), Reply::Chunk(b"abc"));
    assert!(!receive(&mut server, &mut buffer, timeout).await.unwrap());
}

#[tokio::test]
async fn oversized_late_and_truncated_frames_are_rejected() {
    use tokio::io::AsyncWriteExt;
    let timeout = std::time::Duration::from_millis(50);
    let mut buffer = Vec::new();
    let (mut client, mut server) = tokio::io::duplex(64);
    let length = u32::try_from(FRAME_BYTES + 1).unwrap();
    client.write_all(&length.to_be_bytes()).await.unwrap();
    let error = receive(&mut server, &mut buffer, timeout).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert!(buffer.capacity() < FRAME_BYTES, "no buffer was allocated");
    let error = receive(&mut server, &mut buffer, timeout).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    client.write_all(&[0, 0, 0, 9, 1]).await.unwrap();
    drop(client);
    let error = receive(&mut server, &mut buffer, timeout).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn the_chunk_fast_path_matches_postcard() {
    for length in [0, 1, 127, 128, 16_383, 16_384, CHUNK_BYTES] {
        let chunk = vec![200; length];
        let (mut plain, mut quick) = (Vec::new(), Vec::new());
        send(&mut plain, &mut Vec::new(), &Reply::Chunk(&chunk)).await.unwrap();
        send_chunk(&mut quick, &mut Vec::new(), &chunk).await.unwrap();
        assert!(plain == quick, "{length} bytes");
    }
}
