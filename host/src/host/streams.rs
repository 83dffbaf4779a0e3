//! Finds the instance or the volumes of a stream.

use super::HostView;
use crate::streams::ExecTarget;
use crate::volumes;
use atoll_wire::node::{OpenStream, open_stream::To};
use std::net::SocketAddr;
use std::sync::PoisonError;

impl HostView {
    /// Opens a stream to one of the instances here, and calls control with it. The error is for control's client.
    pub async fn open_stream(&self, question: OpenStream) -> Result<(), String> {
        if let Some(To::Volumes(set)) = &question.to {
            let (set, streams) = (volumes::id(set)?, self.volume_streams.clone());
            let link = self.streams.call_back(question.ticket).await?;
            tokio::spawn(streams.serve(set, link));
            return Ok(());
        }
        if let Some(To::RetainedData(id)) = &question.to {
            return self.send_retained_data(id, question.ticket).await;
        }
        let running = self.running(&question.instance)?;
        self.streams.clone().open(question, running).await
    }

    pub(super) fn running(&self, instance: &str) -> Result<ExecTarget, String> {
        let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
        let shown = board.iter().find(|(id, _)| id.as_str() == instance).map(|(_, shown)| shown);
        let shown = shown.ok_or("it is not on its host any more")?;
        if shown.view.asleep && !shown.view.holding {
            return Err("it sleeps: the next request wakes it".to_owned());
        }
        if shown.view.terminal {
            return Err(
                "its program has exited, and is not restarted: `atoll run` starts a command as a job"
                    .to_owned(),
            );
        }
        if shown.view.pid == 0 {
            return Err(format!("its program does not run now; it is {}", shown.view.state.as_str()));
        }
        let is_container = shown.saved.spec.image.is_some();
        let network =
            (is_container || shown.saved.is_isolated).then(|| shown.container.network()).transpose();
        Ok(ExecTarget {
            org: shown.saved.cluster.org.clone(),
            network: network.map_err(|cause| format!("its network can't be entered: {cause}"))?,
            surroundings: shown.surroundings.clone(),
            volume_limits: shown.volume_limits.clone(),
            program: shown.saved.program.clone(),
            protocol: shown.saved.spec.protocol,
            address: SocketAddr::new(shown.saved.ip, shown.saved.port),
            has_fixed_port: shown.saved.spec.fixed_port().is_some(),
            own_address: shown.container.address,
        })
    }
}
