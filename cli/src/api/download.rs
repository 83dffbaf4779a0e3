//! Reads a response that may not fit into memory.

use super::{Api, problem, read_body};
use crate::failure::{Failure, Outcome};
use http::Method;
use http_body_util::BodyExt;

impl Api {
    /// Passes the body to `write`, chunk by chunk. `advice` is for a response that breaks off.
    pub(crate) async fn download(
        &self,
        path: &str,
        advice: &'static str,
        mut write: impl FnMut(&[u8]) -> Outcome,
    ) -> Outcome {
        let response = self.while_there(self.send(self.request(Method::GET, path, None, None)?)).await??;
        if !response.status().is_success() {
            return Err(problem::failure(response.status(), &read_body(path, response).await?));
        }
        let mut body = response.into_body();
        while let Some(frame) = self.while_there(body.frame()).await? {
            let frame = frame.map_err(|_| Failure::failed("the download broke off").fix(advice));
            if let Some(chunk) = self.check_token_after(frame).await?.data_ref() {
                write(chunk)?;
            }
        }
        Ok(())
    }
}
