use super::*;

#[tokio::test]
async fn the_last_value_outlives_the_sender() {
    let sender = Sender::new(0);
    let waits = [1, 2].map(|wanted| {
        let mut receiver = sender.subscribe();
        tokio::spawn(async move { receiver.wait_for(|value| *value == wanted).await.ok() })
    });

    tokio::task::yield_now().await;
    sender.send_replace(1);
    drop(sender);
    let [first, second] = waits;
    assert_eq!((first.await.unwrap(), second.await.unwrap()), (Some(1), None));
}
