use tokio::sync::mpsc;

use super::*;

#[tokio::test]
async fn writer_resumes_inline_polls_and_contains_panics() {
    let (work, mut todo) = mpsc::unbounded_channel();
    let (done, mut written) = mpsc::unbounded_channel();
    let writer = Writer::new(Box::pin(async move {
        loop {
            let number: u8 = todo.recv().await.unwrap();
            assert_ne!(number, 0, "asked to");
            done.send(number).unwrap();
        }
    }));

    let (wakers, mut waker) = mpsc::unbounded_channel();
    let own = writer.clone();
    let task = tokio::spawn(async move {
        wakers.send(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await).unwrap();
        own.run().await;
    });
    let waker = waker.recv().await.unwrap();

    work.send(1).unwrap();
    writer.poll_inline(waker.clone());
    assert_eq!(written.try_recv(), Ok(1));

    work.send(2).unwrap();
    assert_eq!(written.recv().await, Some(2));

    work.send(0).unwrap();
    writer.poll_inline(waker);
    task.await.unwrap();
}
