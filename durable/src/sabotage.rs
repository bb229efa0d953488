//! Deliberate defects, which simulations switch on to show that their checks catch them.

/// Each defect breaks the rule of `docs/durable-protocol.md` that has its number. Test for one with `sabotaged!`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sabotage {
    ReplyBeforeWrite = 1,
    IgnoreConflict = 2,
    WriteWithoutKeys = 3,
    AnswerRepeatEarly = 4,
    RerunWithoutKeys = 5,
    RefuseUnknownWrite = 6,
    SkipUnchangedWrite = 7,
    AnswerStaleQuery = 8,
    DeleteWithoutTombstone = 9,
    DefaultOnFailedLoad = 10,
    ForgetFailure = 11,
    EvictBusyChild = 12,
    WriteWithoutDueTime = 13,
    ScanFromNewest = 14,
    WakeWithoutCheck = 15,
    DropAlarmBeforeRun = 16,
    DropAlarmAfterRun = 17,
    ScanOnePage = 18,
    DeclareShardsOnce = 19,
    KeepStoreLabel = 20,
    PublishBeforeWrite = 21,
    CheckPositionOnce = 22,
}
