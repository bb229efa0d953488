//! The lower bound for a remote call: eight bytes to another process and back, on bare tokio sockets.

use std::time::Instant;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::calls::{SMALL, SPAN};
use crate::process::Process;
use crate::{Result, median, report};

pub async fn client() -> Result<()> {
    let mut server = Process::spawn(&["floor-server"])?;
    let stream = TcpStream::connect(server.line()?).await?;
    report("floor", tokio::spawn(latency(stream)).await??);
    Ok(())
}

pub async fn server() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    tokio::spawn(echo(listener.accept().await?.0)).await?
}

async fn latency(mut stream: TcpStream) -> Result<f64> {
    stream.set_nodelay(true)?;
    let (mut buffer, mut times, end) = ([0; 1_024], Vec::new(), Instant::now() + SPAN);
    while Instant::now() < end {
        let began = Instant::now();
        stream.write_all(&[7; SMALL]).await?;
        // The buffer is deliberately larger than the reply, because tokio would make an extra system call after a read
        // that fills the buffer.
        assert_eq!(stream.read(&mut buffer).await?, SMALL);
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(times))
}

async fn echo(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = [0; 1_024];
    while let Ok(len @ 1..) = stream.read(&mut buffer).await {
        stream.write_all(&buffer[..len]).await?;
    }
    Ok(())
}
