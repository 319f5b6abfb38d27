//! Collects what the [isolation](crate::isolation) of a launching container depends on.

use super::ContainerizerInner;
use crate::{isolation::IsolationRequest, process::LaunchError, spec::ContainerSpec};

impl ContainerizerInner {
    /// # Errors
    /// An ancestor has been removed.
    pub(super) fn isolation<'a>(
        &'a self,
        spec: &'a ContainerSpec,
    ) -> Result<IsolationRequest<'a>, LaunchError> {
        let mut ancestors: Vec<ContainerSpec> = Vec::new();
        while let Some(id) = &ancestors.last().unwrap_or(spec).parent {
            let ended = |_| LaunchError::runtime(format!("the parent container {id} has ended"));
            let parent = self.handle(id).map_err(ended)?;
            ancestors.push(parent.spec.clone());
        }
        Ok(IsolationRequest {
            config: &self.config.isolation,
            namespaces: &self.ipc_namespaces,
            spec,
            ancestors,
        })
    }
}
