;; A plugin for tests. The first letter of the request's `x-do` says what it does:
;;   set       sets the header that `x-name` names to `x-value`
;;   key       responds with its secret `key`
;;   body      puts its configuration before both bodies
;;   trap, loop, grow, unsupported, pause, deep    fail in these ways
;;   response  traps at the response
;; Every response gets `x-config`, and in `x-did` the letter that its context has kept. The configuration `no` is refused.
(module
  (import "env" "proxy_get_header_map_value" (func $get (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_replace_header_map_value" (func $set (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_get_buffer_bytes" (func $get_buffer (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_set_buffer_bytes" (func $set_buffer (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_get_property" (func $property (param i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_send_local_response" (func $respond (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_log" (func $log (param i32 i32 i32) (result i32)))
  (import "env" "proxy_define_metric" (func $define (param i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_increment_metric" (func $increment (param i32 i64) (result i32)))
  (import "env" "proxy_grpc_cancel" (func $unsupported (param i32) (result i32)))
  ;; 0 and 8: results, 16: the configuration, 24: the metric, 1024: a letter for each context
  (memory (export "memory") 2)
  (data (i32.const 100) "x-do")
  (data (i32.const 110) "x-name")
  (data (i32.const 120) "x-value")
  (data (i32.const 130) "x-config")
  (data (i32.const 140) "x-did")
  (data (i32.const 150) "secrets\00key")
  (data (i32.const 170) "requests")
  (global $heap (mut i32) (i32.const 2048))

  (func (export "proxy_abi_version_0_2_1"))
  (func (export "malloc") (param $size i32) (result i32)
    (global.get $heap)
    (global.set $heap (i32.add (global.get $heap) (local.get $size))))
  (func $letter (param $id i32) (result i32)
    (i32.add (i32.const 1024) (i32.and (local.get $id) (i32.const 1023))))
  (func $is (param $id i32) (param $letter i32) (result i32)
    (i32.eq (i32.load8_u (call $letter (local.get $id))) (local.get $letter)))
  (func $deep (call $deep))

  (func (export "proxy_on_configure") (param i32) (param $size i32) (result i32)
    (drop (call $get_buffer (i32.const 7) (i32.const 0) (local.get $size) (i32.const 16) (i32.const 20)))
    (drop (call $log (i32.const 2) (i32.load (i32.const 16)) (i32.load (i32.const 20))))
    (drop (call $define (i32.const 0) (i32.const 170) (i32.const 8) (i32.const 24)))
    (i32.ne (i32.load16_u (i32.const 2048)) (i32.const 0x6f6e)))

  (func (export "proxy_on_request_headers") (param $id i32) (param i32 i32) (result i32)
    (global.set $heap (i32.const 4096))
    (drop (call $increment (i32.load (i32.const 24)) (i64.const 1)))
    (i32.store8 (i32.const 4096) (i32.const 0x2d))
    (drop (call $get (i32.const 0) (i32.const 100) (i32.const 4) (i32.const 0) (i32.const 4)))
    (i32.store8 (call $letter (local.get $id)) (i32.load8_u (i32.const 4096)))
    (if (call $is (local.get $id) (i32.const 0x73)) (then
      (drop (call $get (i32.const 0) (i32.const 110) (i32.const 6) (i32.const 0) (i32.const 4)))
      (drop (call $get (i32.const 0) (i32.const 120) (i32.const 7) (i32.const 8) (i32.const 12)))
      (drop (call $set (i32.const 0)
        (i32.load (i32.const 0)) (i32.load (i32.const 4)) (i32.load (i32.const 8)) (i32.load (i32.const 12))))))
    (if (call $is (local.get $id) (i32.const 0x6b)) (then
      (drop (call $property (i32.const 150) (i32.const 11) (i32.const 0) (i32.const 4)))
      (drop (call $respond (i32.const 418) (i32.const 0) (i32.const 0)
        (i32.load (i32.const 0)) (i32.load (i32.const 4)) (i32.const 0) (i32.const 0) (i32.const -1)))))
    (if (call $is (local.get $id) (i32.const 0x74)) (then unreachable))
    (if (call $is (local.get $id) (i32.const 0x6c)) (then (loop $again (br $again))))
    (if (call $is (local.get $id) (i32.const 0x67)) (then (drop (memory.grow (i32.const 600)))))
    (if (call $is (local.get $id) (i32.const 0x75)) (then (drop (call $unsupported (i32.const 0)))))
    (if (call $is (local.get $id) (i32.const 0x64)) (then (call $deep)))
    (call $is (local.get $id) (i32.const 0x70)))

  (func (export "proxy_on_response_headers") (param $id i32) (param i32 i32) (result i32)
    (drop (call $set (i32.const 2) (i32.const 130) (i32.const 8) (i32.load (i32.const 16)) (i32.load (i32.const 20))))
    (drop (call $set (i32.const 2) (i32.const 140) (i32.const 5) (call $letter (local.get $id)) (i32.const 1)))
    (if (call $is (local.get $id) (i32.const 0x72)) (then unreachable))
    (i32.const 0))

  (func $body (param $id i32) (param $buffer i32) (result i32)
    (if (call $is (local.get $id) (i32.const 0x62)) (then
      (drop (call $set_buffer (local.get $buffer)
        (i32.const 0) (i32.const 0) (i32.load (i32.const 16)) (i32.load (i32.const 20))))))
    (i32.const 0))
  (func (export "proxy_on_request_body") (param $id i32) (param i32 i32) (result i32)
    (call $body (local.get $id) (i32.const 0)))
  (func (export "proxy_on_response_body") (param $id i32) (param i32 i32) (result i32)
    (call $body (local.get $id) (i32.const 1))))
