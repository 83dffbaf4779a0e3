//! Reason codes for requests that got no response from an instance. Log, metrics and `Proxy-Status` share them.

use std::fmt;

/// The hop that generated a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Hop {
    /// The public entry point.
    Edge,
    /// The entry point of a region.
    Gateway,
    /// The proxy next to an instance.
    Sidecar,
}

impl Hop {
    /// The hop's name in `Proxy-Status`, logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Edge => "edge",
            Self::Gateway => "gateway",
            Self::Sidecar => "sidecar",
        }
    }

    /// Finds a hop by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Edge, Self::Gateway, Self::Sidecar].into_iter().find(|hop| hop.as_str() == name)
    }
}

impl fmt::Display for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $code:literal, $status:literal, $proxy_error:literal, $text:literal;)+) => {
        /// A stable reason code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Reason { $($(#[$doc])* $variant,)+ }

        impl Reason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The code that users see.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self { $(Self::$variant => $code,)+ }
            }

            /// The HTTP status of the edge's response.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self { $(Self::$variant => $status,)+ }
            }

            /// The error type from RFC 9209, section 2.3.
            #[must_use]
            pub const fn proxy_error(self) -> &'static str {
                match self { $(Self::$variant => $proxy_error,)+ }
            }

            /// A sentence that explains the reason.
            #[must_use]
            pub const fn text(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

reasons! {
    /// The request is not well-formed HTTP.
    BadRequest = "bad-request", 400, "http_request_error", "The request is not well-formed.";
    /// The request's head exceeds the limit.
    HeadTooLarge = "head-too-large", 431, "http_request_error", "The request's header fields are larger than the edge accepts.";
    /// The request's target exceeds the limit.
    UriTooLong = "uri-too-long", 414, "http_request_error", "The request's target is longer than the edge accepts.";
    /// The request's `Expect` is not `100-continue`.
    ExpectationFailed = "expectation-failed", 417, "http_request_error", "The request has an expectation that can't be met.";
    /// The request's body exceeds the service's limit.
    BodyTooLarge = "body-too-large", 413, "http_request_error", "The request's body is larger than the service accepts.";
    /// The method is CONNECT, TRACE or invalid.
    MethodRefused = "method-refused", 405, "http_request_denied", "This method is not served here.";
    /// The client did not send its request in time.
    RequestTimeout = "request-timeout", 408, "http_request_error", "The request did not arrive in time.";
    /// The path is ambiguous.
    AmbiguousPath = "ambiguous-path", 400, "http_request_denied", "The request's path can be read in more than one way.";
    /// No virtual host has this name.
    UnknownHost = "unknown-host", 404, "http_request_denied", "No app on this platform has this name.";
    /// No known virtual host has this name, but the edge has not received all of them yet.
    NotReady = "not-ready", 503, "destination_unavailable", "The edge has just started and does not know the platform's apps yet.";
    /// No route of the virtual host matches.
    NoRoute = "no-route", 404, "http_request_denied", "No route of the app matches this path.";
    /// The connection's certificate does not cover the host.
    Misdirected = "misdirected", 421, "http_request_denied", "This connection's certificate does not cover the requested host.";
    /// The request has passed the platform too many times.
    Loop = "loop", 508, "proxy_loop_detected", "The request has passed this platform too many times.";
    /// The edge has reached its limit of requests.
    EdgeFull = "edge-full", 503, "connection_limit_reached", "The edge has reached its limit of concurrent requests.";
    /// A list or an access rule refuses the client's address.
    AddressDenied = "address-denied", 403, "http_request_denied", "Requests from this address are not accepted.";
    /// The request exceeds a rate limit of the app.
    RateLimited = "rate-limited", 429, "http_request_denied", "Too many requests have come; try again later.";
    /// The request exceeds the quota of the app's organization.
    QuotaExceeded = "quota-exceeded", 429, "http_request_denied", "The app's organization has used up its quota of requests; try again later.";
    /// The request has no valid credentials.
    Unauthenticated = "unauthenticated", 401, "http_request_denied", "The request needs valid credentials.";
    /// The client is known, and no rule lets it in.
    AccessDenied = "access-denied", 403, "http_request_denied", "These credentials do not allow the request.";
    /// A sign-in with OpenID Connect has not succeeded.
    SignInFailed = "sign-in-failed", 403, "http_request_denied", "The sign-in has not succeeded. Allow cookies, and open the app's page again.";
    /// The firewall takes the request for an attack.
    FirewallBlocked = "firewall-blocked", 403, "http_request_denied", "The app's firewall has blocked the request.";
    /// The adaptive defense sheds the request.
    UnusualTraffic = "unusual-traffic", 503, "http_request_denied", "The app gets far more requests than usual; try again in a moment.";
    /// The edge lacks what it needs to check the request.
    CheckUnavailable = "check-unavailable", 503, "proxy_internal_response", "The edge can't check at the moment whether the request may pass.";
    /// The request has `only-if-cached`, and no fresh response is stored.
    NotCached = "not-cached", 504, "destination_unavailable", "The request allows only a stored response, and no fresh one is stored.";
    /// The request waited for another one's fetch of the same resource. That failed, and so did one retry.
    FetchFailed = "fetch-failed", 503, "proxy_internal_response", "The request waited for another one's fetch of the same resource, which failed twice.";
    /// The edge lacks the files of a static site.
    SiteUnavailable = "site-unavailable", 503, "destination_unavailable", "The edge does not have the files of this static site.";
    /// No reachable region has a healthy instance.
    NoRegion = "no-region", 503, "destination_unavailable", "No region has a healthy instance of the service.";
    /// The tunnel to the gateway broke, or none is open.
    TunnelLost = "tunnel-lost", 502, "connection_terminated", "The connection to the region's gateway was lost.";
    /// The gateway did not answer in time.
    GatewayTimeout = "gateway-timeout", 504, "connection_timeout", "The region's gateway did not respond in time.";
    /// An edge asked a gateway for a cluster that is unknown or not public.
    NotPublic = "not-public", 403, "http_request_denied", "The service is not public.";
    /// The peer's identity does not permit the request.
    NotAuthorized = "not-authorized", 403, "http_request_denied", "The caller may not call this service.";
    /// A sidecar's forward proxy was asked for a target outside of the mesh.
    NotInternal = "not-internal", 403, "http_request_denied", "This proxy serves only plain HTTP to services of the platform, by names such as api.shop.internal.";
    /// The service may not connect to this host, or its address is one that nobody may reach.
    EgressRefused = "egress-refused", 403, "http_request_denied", "The service may not connect to this host outside of the platform.";
    /// The host outside of the platform could not be reached.
    EgressUnreachable = "egress-unreachable", 502, "destination_unavailable", "The host outside of the platform could not be reached.";
    /// The gateway knows no healthy instance.
    NoInstance = "no-instance", 503, "destination_unavailable", "The region has no healthy instance of the service.";
    /// The gateway has reached its limit of requests.
    GatewayFull = "gateway-full", 503, "connection_limit_reached", "The region's gateway has reached its limit of concurrent requests.";
    /// The hop is shutting down.
    Draining = "draining", 503, "connection_limit_reached", "The hop is shutting down.";
    /// The sidecar could not be reached.
    SidecarUnreachable = "sidecar-unreachable", 502, "connection_refused", "The instance's sidecar could not be reached.";
    /// The connection to the sidecar broke before it answered.
    SidecarReset = "sidecar-reset", 502, "connection_terminated", "The connection to the instance's sidecar was lost before it responded.";
    /// The instance's port does not accept connections.
    InstanceUnreachable = "instance-unreachable", 502, "connection_refused", "The instance does not accept connections.";
    /// Nothing listens at the port that a service has called.
    PortClosed = "port-closed", 502, "connection_refused", "The instance does not serve this port.";
    /// The instance's revision keeps the port private, although another revision has made it public.
    PortPrivate = "port-private", 503, "destination_unavailable", "No instance of a revision that serves visitors at this port is available.";
    /// The TLS handshake with an endpoint outside of the platform has failed.
    EndpointTls = "endpoint-tls", 502, "tls_certificate_error", "The endpoint's certificate is not trusted or has another name, or it does not speak TLS.";
    /// The instance closed the connection before it answered.
    InstanceReset = "instance-reset", 502, "connection_terminated", "The instance closed the connection before its response was complete.";
    /// The instance's answer is not HTTP.
    InstanceProtocol = "instance-protocol", 502, "http_protocol_error", "The instance's response is not valid HTTP.";
    /// The head of the instance's answer is too large.
    InstanceHeadTooLarge = "instance-head-too-large", 502, "http_response_header_section_size", "The instance's response header fields are larger than the platform accepts: over 64 KiB, each field counting as its name and value plus 32 bytes.";
    /// The instance did not respond in time.
    InstanceTimeout = "instance-timeout", 504, "http_response_timeout", "The instance did not respond in time.";
    /// The instance's port did not accept a connection in time.
    ConnectTimeout = "connect-timeout", 504, "connection_timeout", "The instance did not accept a connection in time.";
    /// Neither side sent anything for as long as the service allows.
    IdleTimeout = "idle-timeout", 504, "http_response_timeout", "Neither the client nor the instance sent anything for too long.";
    /// The whole exchange took longer than the service or the client allows.
    DeadlineExceeded = "deadline-exceeded", 504, "http_response_timeout", "The request was not complete at its deadline.";
    /// The instance has reached its limit of requests.
    InstanceFull = "instance-full", 503, "connection_limit_reached", "The instance has reached its limit of concurrent requests.";
    /// The service has as many requests, waiting requests or streams as its breaker allows.
    ServiceFull = "service-full", 503, "connection_limit_reached", "The service has reached its limit of concurrent requests.";
    /// An instance asks for a replay in a form that the edge does not know.
    ReplayInvalid = "replay-invalid", 502, "http_protocol_error", "The instance asked for a replay with a header that is not valid.";
    /// An instance asks for a replay to something that does not exist.
    ReplayUnknownTarget = "replay-unknown-target", 502, "destination_not_found", "The instance asked for a replay to an unknown region, instance or service.";
    /// An instance asks for a replay to a service that it may not call.
    ReplayDenied = "replay-denied", 502, "http_request_denied", "The instance asked for a replay that is not allowed.";
    /// The target of a replay asks for another one.
    ReplayLoop = "replay-loop", 508, "proxy_loop_detected", "The target of a replay asked for another replay.";
    /// The request's body is larger than the edge keeps for a replay.
    ReplayTooLarge = "replay-too-large", 413, "http_request_error", "The request has to be replayed, and its body is larger than 1 MiB.";
    /// A WebAssembly filter has trapped, or has broken a rule.
    FilterFailed = "filter-failed", 500, "proxy_internal_error", "A filter of the app has failed.";
    /// A filter, or its organization, has used up its fuel or memory.
    FilterLimit = "filter-limit", 503, "proxy_internal_error", "A filter of the app has reached a limit.";
    /// The edge lacks a filter's module or secrets.
    FilterUnavailable = "filter-unavailable", 503, "proxy_configuration_error", "The edge has not loaded a filter of the app yet.";
    /// The client closed the connection.
    ClientGone = "client-gone", 499, "connection_terminated", "The client closed the connection.";
    /// A bug in the platform.
    Internal = "internal", 500, "proxy_internal_error", "The platform failed to handle the request.";
}

impl Reason {
    /// Finds a reason by its code.
    #[must_use]
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.code() == code)
    }

    /// Whether the request certainly did not reach an instance. It can then be sent again, whatever its method.
    #[must_use]
    pub const fn is_unsent(self) -> bool {
        matches!(
            self,
            Self::NoInstance
                | Self::GatewayFull
                | Self::Draining
                | Self::SidecarUnreachable
                | Self::InstanceUnreachable
                | Self::PortPrivate
                | Self::EndpointTls
                | Self::ConnectTimeout
                | Self::InstanceFull
        )
    }

    /// Whether the instance did not serve although it should have.
    #[must_use]
    pub const fn blames_instance(self) -> bool {
        matches!(
            self,
            Self::InstanceUnreachable
                | Self::EndpointTls
                | Self::InstanceReset
                | Self::InstanceProtocol
                | Self::InstanceTimeout
                | Self::ConnectTimeout
        )
    }

    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub const fn passes_soon(self) -> bool {
        matches!(
            self,
            Self::NotReady
                | Self::EdgeFull
                | Self::UnusualTraffic
                | Self::CheckUnavailable
                | Self::FilterUnavailable
                | Self::GatewayFull
                | Self::InstanceFull
                | Self::ServiceFull
                | Self::Draining
        )
    }

    /// Whether another instance or region may succeed, if the request may be sent again at all.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        self.is_unsent() || matches!(self, Self::TunnelLost | Self::SidecarReset | Self::InstanceReset)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_found() {
        for reason in Reason::ALL {
            assert_eq!(Reason::from_code(reason.code()), Some(*reason));
        }
    }
}
