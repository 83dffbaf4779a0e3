# A stock Envoy beside an app with `xds = true`. `start-envoy` fills in the two ports.
node: { id: envoy, cluster: envoy }
dynamic_resources:
  ads_config: { api_type: GRPC, grpc_services: [envoy_grpc: { cluster_name: atoll_xds }] }
  cds_config: { ads: {} }
static_resources:
  clusters:
    - name: atoll_xds
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: atoll_xds
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: ATOLL_XDS_PORT } } }
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: LISTEN_PORT } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: mesh
                # Routes by the service's name in Host. Routes of your own can name the same clusters.
                rds: { route_config_name: atoll, config_source: { ads: {} } }
                http_filters:
                  - name: router
                    typed_config: { "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router }
