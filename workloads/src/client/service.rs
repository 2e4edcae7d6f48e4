//! Clients that go through a Kubernetes Service.

use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{Client, ClientError, Endpoint, StatusQuery, Thread};

/// An endpoint whose clients go through the Service. Its status queries go to the member itself, or each member
/// would report the primary's role as its own.
pub(crate) struct ThroughService {
    pub(crate) service: Arc<dyn Endpoint>,
    pub(crate) member: Arc<dyn Endpoint>,
}

#[async_trait]
impl Endpoint for ThroughService {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        self.service.connect(process).await
    }

    async fn connect_isolated(
        &self,
        process: u32,
        thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.service.connect_isolated(process, thread).await
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        self.member.status_query()
    }
}
