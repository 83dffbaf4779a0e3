//! Arguments of the commands that say who may do what: tokens and organizations.

use super::examples;
use atoll_model::{NodeName, OrgName, RegionName, Role, SiteName};
use clap::{Args, Subcommand};

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum TokensCommand {
    /// Create a single-use token for one node
    Create(TokenArgs),
    /// List join tokens: which are still valid, and which nodes used the others
    List,
    /// Revoke a join token
    Revoke {
        /// The token's id, from `atoll tokens list`
        id: String,
    },
    /// Manage API tokens for people and programs
    #[command(subcommand, after_help = examples::API_TOKENS)]
    Api(ApiTokensCommand),
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ApiTokensCommand {
    /// Create an API token; it is shown only once
    Create(ApiTokenArgs),
    /// List the organization's API tokens
    List {
        /// Another organization; only for operators
        #[arg(long)]
        org: Option<String>,
    },
    /// Revoke an API token; it stops working at once
    Revoke {
        /// The token's id, from `atoll tokens api list`
        id: String,
        /// The token's organization, if it is not yours; only for operators
        #[arg(long)]
        org: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ApiTokenArgs {
    /// Name of the token's owner, shown in the audit log
    pub name: String,
    /// What the token allows: `read`, `deploy`, `admin` (also the organization's tokens and audit log) or `operator`
    /// (also the platform; only in the organization `default`)
    #[arg(long, value_parser = ["read", "deploy", "admin", "operator"], hide_possible_values = true)]
    pub role: String,
    /// How long the token is valid, such as 90d [default: until it is revoked]
    #[arg(long, value_name = "DURATION")]
    pub ttl: Option<String>,
    /// An app that the token may touch; can be repeated [default: all of the organization]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub apps: Vec<String>,
    /// Another organization; only for operators
    #[arg(long)]
    pub org: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum CiCommand {
    /// Let the CI jobs of a repository's branch deploy
    #[command(after_help = examples::CI)]
    Trust(CiTrustArgs),
    /// List the trusted branches
    List,
    /// Stop trusting a branch; tokens that its jobs have stop working at once
    Remove {
        /// The id, from `atoll ci list`
        id: String,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CiTrustArgs {
    /// `github`, `gitlab`, or another provider that the operator has configured
    #[arg(value_name = "PROVIDER")]
    pub provider: String,
    /// The repository, as in its address
    #[arg(value_name = "OWNER/NAME")]
    pub repository: String,
    /// The branch whose jobs are let in; jobs of pull requests and tags are not
    #[arg(long, value_name = "NAME")]
    pub branch: String,
    /// The only app that the jobs may touch [default: all of the organization]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// Also let in jobs whose event a stranger can cause, such as GitHub's `workflow_run` and `issue_comment`
    #[arg(long)]
    pub any_event: bool,
    /// What the jobs may do: `read` or `deploy`
    #[arg(long, default_value = "deploy", value_parser = ["read", "deploy"], hide_possible_values = true)]
    pub role: String,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum OrgsCommand {
    /// List organizations
    List,
    /// Create an organization
    Create {
        /// The organization's name
        name: OrgName,
    },
    /// Show an organization's quotas and what it uses, or set some; `none` removes one
    Quota(Box<super::QuotaArgs>),
    /// Stop all apps, jobs and builds of an organization, and keep its data
    Suspend {
        /// The organization's name
        name: OrgName,
        /// Don't wait until everything has stopped
        #[arg(long)]
        no_wait: bool,
    },
    /// Start the apps of a suspended organization again
    Resume {
        /// The organization's name
        name: OrgName,
    },
    /// Remove an organization without apps, including its tokens and audit log
    Remove {
        /// The organization's name
        name: OrgName,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TokenArgs {
    /// Role that the node may have; can be repeated, or separated by commas
    #[arg(long = "role", required = true, value_delimiter = ',', value_name = "ROLE")]
    pub roles: Vec<Role>,
    /// Site that the node must be at
    #[arg(long)]
    pub site: SiteName,
    /// The site's region [default: the site's name without the digits at its end]
    #[arg(long)]
    pub region: Option<RegionName>,
    /// Name that the node must have [default: any]
    #[arg(long, value_name = "NAME")]
    pub node: Option<NodeName>,
    /// How long the token can be used
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    pub ttl: String,
}
