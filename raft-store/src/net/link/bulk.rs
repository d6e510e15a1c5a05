//! Sends entries, snapshots and messages: one frame at a time, and a large one in parts.
//!
//! Why it exists: each part is answered, so a frame may take as long as its parts keep arriving, and never fills the link (`pace.rs`).
//! What it never does: send a part to a member that has not announced that it reads them. Such a member gets the frame whole.

use super::{Connection, LinkConfig, LinkJob, PeerCallError, Progress};
use crate::base::frame::{Frame, FrameKind};
use crate::net::pace::{ONE_PACKET_BYTES, Pace};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

pub(super) struct BulkSender<'a> {
    pub(super) route: &'a LinkConfig,
    pub(super) connection: Connection,
    pub(super) pace: &'a mut Pace,
    pub(super) progress: &'a Progress,
}

impl BulkSender<'_> {
    /// Uses the connection until it breaks or stalls.
    pub(super) async fn serve(mut self, first: LinkJob, jobs: &mut mpsc::Receiver<LinkJob>) {
        let mut next = Some(first);
        while let Some(mut job) = next {
            if job.is_wanted() {
                match self.send(&mut job).await {
                    Ok(Some(reply)) => job.answer(Ok(reply)),
                    Ok(None) => {}
                    Err(error) => {
                        if matches!(error, PeerCallError::TimedOut { .. }) {
                            self.record_stall(job.frame.body.len());
                        }
                        return job.answer(Err(error));
                    }
                }
            }
            next = self.connection.next_job(jobs).await;
        }
    }

    fn record_stall(&mut self, bytes: usize) {
        self.pace.record_stall(Instant::now());
        tracing::info!(peer = %self.route.peer, purpose = ?self.route.purpose, bytes,
            "member did not answer in time; sending smaller packets. If this repeats, check its load and the path's MTU");
    }

    /// Returns the reply, or `None` for a message.
    async fn send(&mut self, job: &mut LinkJob) -> Result<Option<Frame>, PeerCallError> {
        self.pace.begin_frame(Instant::now());
        let (reply, answer) = oneshot::channel();
        job.frame.id = self.connection.register(job.reply.is_some().then_some(reply));

        let bytes = job.frame.body.len();
        if self.connection.reads_parts && bytes > ONE_PACKET_BYTES {
            self.send_parts(job).await?;
        } else {
            self.write(&job.frame).await?;
        }

        if job.reply.is_none() {
            return Ok(None);
        }
        self.wait(answer, self.pace.limit(self.route.silence_max, bytes)).await.map(Some)
    }

    async fn send_parts(&mut self, job: &LinkJob) -> Result<(), PeerCallError> {
        let peer = self.route.peer;
        let encoded = job.frame.encode().map_err(|source| PeerCallError::Frame { peer, source })?;
        let mut rest = encoded.as_slice();
        while !rest.is_empty() {
            // Closing the connection makes the member discard the parts that it has.
            if job.is_abandoned() {
                return Err(PeerCallError::NotAwaited { peer });
            }
            let began = Instant::now();
            let part;
            (part, rest) = rest.split_at(self.pace.next_part_bytes(began).min(rest.len()));

            let (reply, answer) = oneshot::channel();
            let id = self.connection.register(Some(reply));
            self.write(&Frame { kind: FrameKind::Part, id, body: part.to_vec() }).await?;
            self.wait(answer, self.pace.limit(self.route.step_limit, part.len())).await?;

            self.pace.record_answer(part.len(), began.elapsed());
            self.progress.record();
        }
        Ok(())
    }

    async fn write(&mut self, frame: &Frame) -> Result<(), PeerCallError> {
        let limit = self.pace.limit(self.route.step_limit, frame.body.len());
        match timeout(limit, self.connection.write(frame)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_broken)) => Err(PeerCallError::Lost { peer: self.route.peer }),
            Err(_late) => Err(PeerCallError::timed_out(self.route.peer, limit)),
        }
    }

    async fn wait(
        &mut self,
        answer: oneshot::Receiver<Result<Frame, PeerCallError>>,
        limit: Duration,
    ) -> Result<Frame, PeerCallError> {
        let peer = self.route.peer;
        tokio::select! {
            biased;
            answer = timeout(limit, answer) => match answer {
                Ok(answer) => answer.unwrap_or(Err(PeerCallError::Lost { peer })),
                Err(_late) => Err(PeerCallError::timed_out(peer, limit)),
            },
            _ended = self.connection.receiving.join_next() => Err(PeerCallError::Lost { peer }),
        }
    }
}
