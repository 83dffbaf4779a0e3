  - name: quic
    address: {socket_address: {protocol: UDP, address: 127.0.0.1, port_value: @EDGE@}}
    udp_listener_config:
      quic_options: {quic_protocol_options: {max_concurrent_streams: 128}}
      downstream_socket_config: {prefer_gro: true}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: quic
          codec_type: HTTP3
          generate_request_id: false
          http_filters: *filters
          route_config: *routes
      transport_socket:
        name: envoy.transport_sockets.quic
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.quic.v3.QuicDownstreamTransport
          downstream_tls_context:
            common_tls_context:
              tls_certificates: [{certificate_chain: {filename: "@CERTS@/server.pem"}, private_key: {filename: "@CERTS@/server.key"}}]
