//! Runs the mock of the site, and prints its counts.

use std::time::Duration;

use pollers::site::{Site, Stats};
use tokio::net::TcpListener;

const PRINT_INTERVAL: Duration = Duration::from_secs(2);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), pollers::BoxError> {
    let address = std::env::args().nth(1).ok_or("usage: pollers-site ADDRESS")?;
    let site = Site::default();
    let listener = TcpListener::bind(address).await?;
    let server = tokio::spawn(site.clone().serve(listener));

    while !server.is_finished() {
        let Stats { connections, refused, report: (_, readings), .. } = site.stats();
        println!("{connections} connections, {refused} refused; the watchdog reports {readings} readings");
        tokio::time::sleep(PRINT_INTERVAL).await;
    }

    Ok(server.await??)
}
