//! The identities with which a test calls the platform. The default is a tenant's: with the operator's token, a command
//! that needs too high a role, or that assumes the organization `default`, would pass.

use super::{Platform, text};
use crate::{Atoll, Curl};
use serde_json::Value;

/// The tenant's organization.
const ORG: &str = "globex";

#[derive(Debug)]
pub(super) struct TenantTokens {
    deploy: String,
    admin: String,
}

impl Platform {
    /// Returns the CLI of a developer: the role `deploy` in the organization `globex`.
    #[must_use]
    pub fn atoll(&self) -> Atoll {
        self.cli(&self.token())
    }

    /// Returns the CLI of that organization's admin.
    #[must_use]
    pub fn admin(&self) -> Atoll {
        self.cli(&self.tenant().admin)
    }

    /// Returns the CLI of the operator, whose organization is `default`.
    #[must_use]
    pub fn operator(&self) -> Atoll {
        self.cli(&self.operator_token())
    }

    /// Returns the CLI with any token.
    #[must_use]
    pub fn cli(&self, token: &str) -> Atoll {
        self.anonymous().with_api(&text(&self.dev_json()["api"]), token)
    }

    /// The token of [`Self::atoll`].
    #[must_use]
    pub fn token(&self) -> String {
        if self.options.is_operator { self.operator_token() } else { self.tenant().deploy.clone() }
    }

    /// Returns the API's response to a GET of `path` with [`Self::token`].
    ///
    /// # Panics
    /// When the status is not 200.
    #[must_use]
    pub fn api(&self, path: &str) -> Value {
        self.get(path, &self.token())
    }

    /// Like [`Self::api`], as the operator.
    #[must_use]
    pub fn operator_api(&self, path: &str) -> Value {
        self.get(path, &self.operator_token())
    }

    fn get(&self, path: &str, token: &str) -> Value {
        let url = format!("{}{path}", text(&self.dev_json()["api"]));
        let response = Curl::new(url).header(&format!("Authorization: Bearer {token}")).run();
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.json()
    }

    fn operator_token(&self) -> String {
        text(&self.dev_json()["token"])
    }

    fn tenant(&self) -> &TenantTokens {
        self.tenant.get_or_init(|| {
            let operator = self.operator();
            let _org = operator.run(&["orgs", "create", ORG]).expect_code(0);
            let token = |name, role| {
                let argv = ["tokens", "api", "create", name, "--role", role, "--org", ORG];
                operator.run(&argv).expect_code(0).stdout.trim().to_owned()
            };
            TenantTokens { deploy: token("developer", "deploy"), admin: token("owner", "admin") }
        })
    }
}
