//! Errors as clients see them: RFC 9457.

use crate::apps::DeployRejection;
use crate::apps::fault::Fault;
use crate::people::Refusal;
use crate::state::store::StoreError;
use atoll_api_types::tokens::TokenRole;
use atoll_model::AppName;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;

/// An error with a stable code. Boxed to keep it small, since most functions here return it.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
pub(crate) struct Problem(Box<Fields>);

/// The members of a problem document.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
struct Fields {
    /// `urn:atoll:problem:<code>`.
    #[serde(rename = "type")]
    kind: String,
    /// A short title, the same for every error of this kind.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// The stable code, for programs.
    code: &'static str,
    /// What is wrong, and how to fix it.
    detail: String,
    /// The part of the request that is wrong.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    place: Option<String>,
    /// Every fault of the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<Fault>,
    /// The deploy that prevents the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    deploy: Option<String>,
    /// The minimum role for the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    needs: Option<TokenRole>,
}

impl Problem {
    #[must_use]
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        title: &'static str,
        detail: impl Into<String>,
    ) -> Self {
        Self(Box::new(Fields {
            kind: format!("urn:atoll:problem:{code}"),
            title,
            status: status.as_u16(),
            code,
            detail: detail.into(),
            place: None,
            errors: Vec::new(),
            deploy: None,
            needs: None,
        }))
    }

    /// 404.
    #[must_use]
    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", "Not found", detail)
    }

    /// 405.
    #[must_use]
    pub(crate) fn method_not_allowed() -> Self {
        let detail = "this path does not take that method; see /v1/openapi.json";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", "Method not allowed", detail)
    }

    /// 401.
    #[must_use]
    pub(crate) fn unauthorized() -> Self {
        let detail = "the request needs a valid token: `Authorization: Bearer …`";
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", "Not authorized", detail)
    }

    /// 403.
    #[must_use]
    pub(crate) fn role_needed(needs: TokenRole, name: &str, has: TokenRole) -> Self {
        let detail =
            format!("this needs the role `{}`; the token `{name}` has `{}`", needs.as_str(), has.as_str());
        let mut problem = Self::new(StatusCode::FORBIDDEN, "role-needed", "Not allowed", detail);
        problem.0.needs = Some(needs);
        problem
    }

    /// 403: the token is limited to apps, and this may concern others.
    #[must_use]
    pub(crate) fn not_of_app(name: &str, apps: &[AppName]) -> Self {
        let apps = apps.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let detail = format!("the token `{name}` is only for {apps}");
        Self::new(StatusCode::FORBIDDEN, "other-app", "Not allowed", detail)
    }

    /// 409: something else is in the way.
    #[must_use]
    pub(crate) fn conflict(code: &'static str, title: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, title, detail)
    }

    /// 400: the body or a parameter can't be parsed.
    #[must_use]
    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", "The request cannot be read", detail)
    }

    /// 422: the request was parsed, but its content is not valid.
    #[must_use]
    pub(crate) fn invalid(place: impl Into<String>, detail: impl Into<String>) -> Self {
        let title = "The request is not valid";
        let mut problem = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", title, detail);
        problem.0.place = Some(place.into());
        problem
    }

    /// 500.
    #[must_use]
    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "Control failed", detail)
    }

    /// Replaces the problem's code.
    #[must_use]
    pub(crate) fn with_code(mut self, code: &'static str) -> Self {
        self.0.code = code;
        self.0.kind = format!("urn:atoll:problem:{code}");
        self
    }

    #[must_use]
    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

/// Turns axum's own plain-text errors (a body that is too large, an invalid query) into problems.
pub(super) async fn from_plain(response: Response) -> Response {
    let status = response.status();
    let is_plain = response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|media| media.as_bytes().starts_with(b"text/plain"));
    if !status.is_client_error() || !is_plain {
        return response;
    }
    let text = axum::body::to_bytes(response.into_body(), 4096).await.unwrap_or_default();
    let detail = String::from_utf8_lossy(&text).into_owned();
    let (code, title) = match status {
        StatusCode::PAYLOAD_TOO_LARGE => ("too-large", "The request is too large"),
        _ => ("bad-request", "The request cannot be read"),
    };
    Problem::new(status, code, title, detail).into_response()
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status();
        let mut response = (status, Json(self)).into_response();
        let media = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(header::CONTENT_TYPE, media);
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        let detail = error.to_string();
        match error {
            StoreError::Quota => {
                Self::new(StatusCode::INSUFFICIENT_STORAGE, "store-full", "The store is full", detail)
            }
            StoreError::Full => {
                let detail = "the control node's disk is full; nothing was changed: free some space there";
                Self::new(StatusCode::INSUFFICIENT_STORAGE, "store-full", "The store is full", detail)
            }
            StoreError::Busy
            | StoreError::Closed
            | StoreError::Broken(_)
            | StoreError::Replaced
            | StoreError::InUse(_) => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "store-unavailable",
                "The store cannot be written",
                detail,
            ),
            StoreError::Newer { .. }
            | StoreError::Damaged(_)
            | StoreError::OtherPlatform(_)
            | StoreError::SeveralClusters(_)
            | StoreError::Led(_) => Self::internal(detail),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::NoProvider => Self::conflict("no-provider", "There is no OpenID provider", text),
            Refusal::Denied(_) | Refusal::Pending { .. } => {
                Self::new(StatusCode::FORBIDDEN, "sign-in-refused", "The sign-in is refused", text)
            }
            Refusal::Ended(_) => {
                Self::new(StatusCode::FORBIDDEN, "session-ended", "The session has ended", text)
            }
            Refusal::Unavailable(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "provider-unavailable", "The provider fails", text)
            }
            Refusal::Busy => {
                Self::new(StatusCode::TOO_MANY_REQUESTS, "too-many-sign-ins", "Too many sign-ins", text)
            }
            Refusal::Full(_) => Self::conflict("limit-reached", "There is no room", text),
            Refusal::Store(error) => error.into(),
        }
    }
}

impl From<DeployRejection> for Problem {
    fn from(refusal: DeployRejection) -> Self {
        let text = refusal.to_string();
        match refusal {
            DeployRejection::Invalid(errors) => {
                let all: Vec<String> =
                    errors.iter().map(|fault| format!("{}: {}", fault.field, fault.message)).collect();
                let title = "The app is not valid";
                let mut problem =
                    Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid-app", title, all.join("; "));
                problem.0.place = errors.first().map(|fault| fault.field.clone());
                problem.0.errors = errors;
                problem
            }
            DeployRejection::Running(deploy) | DeployRejection::Removing(deploy) => {
                let mut problem =
                    Self::new(StatusCode::CONFLICT, "deploy-running", "A deploy is running", text);
                problem.0.deploy = Some(deploy.to_string());
                problem
            }
            DeployRejection::Irreversible(_) => Self::conflict("irreversible", "It can't be undone", text),
            DeployRejection::Unscrubbed(_) => {
                Self::conflict("not-scrubbed", "The data is not scrubbed", text)
            }
            DeployRejection::HasOtherData(_) => Self::conflict("has-other-data", "It has other data", text),
            DeployRejection::LeavesData(_) => Self::conflict("leaves-data", "It leaves data behind", text),
            DeployRejection::RemovesAuthorizer(_) => {
                Self::conflict("authorizer-in-use", "The service is still needed", text)
            }
            DeployRejection::NotDeploying(_) => {
                Self::conflict("not-deploying", "No deploy is under way", text)
            }
            DeployRejection::NameTaken(_) => Self::conflict("name-taken", "The name is taken", text),
            DeployRejection::NoApp(_)
            | DeployRejection::NoService { .. }
            | DeployRejection::NoCheckpoint(_)
            | DeployRejection::NoEarlierRevision { .. }
            | DeployRejection::NoRevision { .. } => Self::not_found(text),
            DeployRejection::NotRestorable(_) => {
                Self::conflict("not-restorable", "It can't be restored", text)
            }
            DeployRejection::WhichService { .. } => Self::invalid("service", text),
            DeployRejection::NotInRegion { region, .. } => Self::invalid(format!("regions.{region}"), text),
            DeployRejection::OutOfBounds { region, .. } => {
                Self::invalid(format!("regions.{region}"), text).with_code("out-of-bounds")
            }
            DeployRejection::RevisionFailed { .. } => {
                Self::new(StatusCode::CONFLICT, "revision-failed", "The revision failed", text)
            }
            DeployRejection::MassRemoval { .. } => {
                Self::new(StatusCode::CONFLICT, "confirm-removal", "Much would be removed", text)
            }
            DeployRejection::Suspended(_) => {
                Self::conflict("org-suspended", "The organization is suspended", text)
            }
            DeployRejection::Quota(over) => over.into(),
            DeployRejection::Store(error) => error.into(),
        }
    }
}

/// The answer when too many streams are open (429).
pub(super) fn too_many(error: impl std::error::Error) -> Problem {
    let detail = error.to_string();
    Problem::new(StatusCode::TOO_MANY_REQUESTS, "too-many-streams", "Too many streams", detail)
}
