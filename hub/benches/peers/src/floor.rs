//! The floors of remote calls: an echo from another process on bare tokio sockets, with one connection for each caller.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::calls::{LARGE, LARGE_CALLERS, SMALL, SPAN};
use crate::cluster::IDLE;
use crate::process::Process;
use crate::{Result, median, report};

pub async fn client() -> Result<()> {
    let mut server = Process::spawn(&["floor-server"])?;
    let addr = server.line()?;
    report("floor", median(times(addr.clone(), 1, SMALL).await?));
    report("floor-64", times(addr.clone(), 64, SMALL).await?.len() as f64 / SPAN.as_secs_f64() / 1e3);

    let (small, large) = tokio::try_join!(times(addr.clone(), 1, SMALL), times(addr, LARGE_CALLERS, LARGE))?;
    report("floor-beside-large", median(small));
    report("floor-large", large.len() as f64 / SPAN.as_secs_f64());
    Ok(())
}

/// Reports a round trip after the same pause as a lone start has, so that both meet cold caches.
pub async fn cold() -> Result<()> {
    let mut server = Process::spawn(&["floor-server"])?;
    let stream = TcpStream::connect(server.line()?).await?;
    report("floor-cold", median(call(stream, SMALL, Some(IDLE), Instant::now() + SPAN).await?));
    Ok(())
}

/// Serves until standard input ends.
pub async fn server() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo(stream));
        }
    });

    std::io::stdin().lines().for_each(drop);
    Ok(())
}

/// The microseconds of each echo that these callers get within [`SPAN`].
async fn times(addr: String, callers: usize, len: usize) -> Result<Vec<f64>> {
    let mut streams = Vec::new();
    let mut tasks = JoinSet::new();
    let mut times = Vec::new();

    for _ in 0..callers {
        streams.push(TcpStream::connect(addr.as_str()).await?);
    }

    let end = Instant::now() + SPAN;
    for stream in streams {
        tasks.spawn(call(stream, len, None, end));
    }
    for its in tasks.join_all().await {
        times.extend(its?);
    }

    Ok(times)
}

async fn call(mut stream: TcpStream, len: usize, pause: Option<Duration>, end: Instant) -> Result<Vec<f64>> {
    stream.set_nodelay(true)?;
    let mut message = vec![7; len];
    message[..4].copy_from_slice(&u32::try_from(len)?.to_le_bytes());

    let mut buffer = vec![0; LARGE + 1];
    let mut times = Vec::new();
    while Instant::now() < end {
        let began = Instant::now();
        stream.write_all(&message).await?;
        assert_eq!(read(&mut stream, &mut buffer).await?, len);

        times.push(began.elapsed().as_secs_f64() * 1e6);
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
    }

    Ok(times)
}

async fn echo(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; LARGE + 1];
    loop {
        let len = read(&mut stream, &mut buffer).await?;
        stream.write_all(&buffer[..len]).await?;
    }
}

/// Reads one message, which begins with its length. The buffer is deliberately larger than any message, because tokio
/// would make an extra system call after a read that fills the buffer.
async fn read(stream: &mut TcpStream, buffer: &mut [u8]) -> Result<usize> {
    let mut len = 0;
    while len < 4 || len < u32::from_le_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]) as usize {
        match stream.read(&mut buffer[len..]).await? {
            0 => return Err("the connection has closed".into()),
            more => len += more,
        }
    }

    Ok(len)
}
