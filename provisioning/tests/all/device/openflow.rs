//! The OpenFlow 1.3 listener of the scripted switch: datapath 9, with one link of number 1.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(super) async fn serve(listener: TcpListener) {
    let config = Arc::default();
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(talk(stream, Arc::clone(&config)));
    }
}

async fn talk(mut stream: TcpStream, config: Arc<AtomicU8>) -> std::io::Result<()> {
    loop {
        let mut header = [0; 8];
        stream.read_exact(&mut header).await?;
        let mut body = vec![0; usize::from(header[3]) - 8];
        stream.read_exact(&mut body).await?;
        let (kind, answer) = match header[1] {
            0 => (0, vec![]),
            5 => (6, 9_u64.to_be_bytes().to_vec()),
            16 => {
                config.store(body[19], Ordering::SeqCst);
                continue;
            }
            18 => {
                body.resize(72, 0);
                (body[11], body[43]) = (1, config.load(Ordering::SeqCst));
                (19, body)
            }
            20 => (21, vec![]),
            other => panic!("message type {other}"),
        };
        (header[1], header[3]) = (kind, u8::try_from(8 + answer.len()).unwrap());
        stream.write_all(&[&header[..], &answer].concat()).await?;
    }
}
