//! The description of one key of a service.

use super::ServiceSpec;
use crate::feature::Feature;
use crate::roles::Role;

/// A key of a service, as the manifest writes it.
#[derive(Debug)]
pub struct ServiceKey {
    /// Its name in the manifest and in plans.
    pub name: &'static str,
    /// A line of a manifest, or the header of a table. The JSON Schema takes the key's type from it.
    pub example: &'static str,
    /// The behaviour without the key, in Markdown; a value is in backticks.
    pub default: &'static str,
    /// Its meaning, in Markdown.
    pub text: &'static str,
    /// The fields whose change replaces the instances.
    pub restarts: Fields,
    /// The fields whose change leaves the instances running.
    pub adjusts: Fields,
    /// The features without which a node would ignore the key.
    pub needs: &'static [Requirement],
}

impl ServiceKey {
    pub(super) const EMPTY: Self = Self {
        name: "",
        example: "",
        default: "",
        text: "",
        restarts: Fields::NONE,
        adjusts: Fields::NONE,
        needs: &[],
    };

    /// The paths of all its fields in [`ServiceSpec`], such as `container.user`.
    pub fn fields(&self) -> impl Iterator<Item = &'static str> {
        self.restarts.paths.iter().chain(self.adjusts.paths).copied()
    }
}

/// Some fields of [`ServiceSpec`].
#[derive(Debug)]
pub struct Fields {
    pub(super) paths: &'static [&'static str],
    pub(super) differ: fn(&ServiceSpec, &ServiceSpec) -> bool,
}

impl Fields {
    const NONE: Self = Self { paths: &[], differ: |_, _| false };
}

/// A feature that a key needs.
#[derive(Debug)]
pub struct Requirement {
    /// Nodes announce every feature that a key names.
    pub feature: Feature,
    /// The nodes that must have it.
    pub scope: Scope,
    /// The path that a refusal names, below the service.
    pub field: &'static str,
    /// Whether a service uses the feature.
    pub is_used: fn(&ServiceSpec) -> bool,
}

/// The nodes that must have a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The hosts in the service's regions.
    OwnHosts,
    /// The hosts of every region, also those that run only its callers.
    Hosts,
    /// The edges of every site, since a client may reach any.
    Edges,
    /// All edges, gateways and hosts.
    DataPlane,
}

impl Scope {
    /// The roles of these nodes.
    #[must_use]
    pub const fn roles(self) -> &'static [Role] {
        match self {
            Self::OwnHosts | Self::Hosts => &[Role::Host],
            Self::Edges => &[Role::Edge],
            Self::DataPlane => &[Role::Edge, Role::Gateway, Role::Host],
        }
    }
}

/// Makes [`Fields`] from paths. After `=>`, an expression selects the part of one field that counts.
macro_rules! fields {
    ($first:ident $(. $rest:ident)* => |$spec:ident| $part:expr) => {
        $crate::spec::key::Fields {
            paths: &[concat!(stringify!($first) $(, ".", stringify!($rest))*)],
            differ: |old, new| ({ let $spec = old; $part }) != ({ let $spec = new; $part }),
        }
    };
    ($($first:ident $(. $rest:ident)*),+) => {
        $crate::spec::key::Fields {
            paths: &[$(concat!(stringify!($first) $(, ".", stringify!($rest))*)),+],
            differ: |old, new| $(old.$first$(.$rest)* != new.$first$(.$rest)*)||+,
        }
    };
}

/// Makes a list of [`ServiceKey`]s, each with only the fields that it sets.
macro_rules! service_keys {
    ($($name:literal { $($field:ident: $value:expr,)+ })+) => {
        &[$(ServiceKey { name: $name, $($field: $value,)+ ..ServiceKey::EMPTY }),+]
    };
}

pub(super) use {fields, service_keys};
