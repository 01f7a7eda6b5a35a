//! The suite for pollers: each one serves clients that send, pause, close and reset at any moment.

#[doc(hidden)]
pub mod cases;
#[doc(hidden)]
pub mod encrypted;
#[doc(hidden)]
pub mod environment;
mod fixture;
#[doc(hidden)]
pub mod layers;
mod stalls;

#[cfg(test)]
mod batches;
#[cfg(test)]
mod built_in;
#[cfg(test)]
#[path = "../../../engine/seam/src/poller/example.rs"]
mod example;
#[cfg(all(test, target_os = "linux", feature = "slow-tests"))]
#[expect(dead_code, reason = "no registry takes the entries here")]
#[path = "../../../benches/plugins/src/ring.rs"]
mod example_rings;
#[cfg(test)]
mod handshakes;
#[cfg(test)]
mod isolated;
#[cfg(test)]
mod ring;
#[cfg(test)]
mod switching;

/// Tests a `Poller` with sockets of the kernel: `poller!(spinning: Readiness<Spinning>);`.
///
/// With `=> layers` after the type, each case that passes runs again under TLS, and then with I/O threads. Further cases
/// switch pollers under traffic.
#[macro_export]
macro_rules! poller {
    ($($(#[$needs:meta])? $module:ident: $poller:ty $(=> $layers:ident)?);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::poller!(@suite [$(#[$needs])?] $poller $(=> $layers)?);
        }
    )* };
    (@in $($(#[$needs:meta])? $module:ident: $environment:ty;)*) => { $(
        mod $module {
            use super::*;
            $crate::poller!(@all [$(#[$needs])?] [stringify!($environment) => [$environment]]);
        }
    )* };
    (@suite $needs:tt $poller:ty) => {
        $crate::poller!(@all $needs ["alone" => [$crate::pollers::layers::Alone<$poller>]]);
    };
    // I/O threads come last, because only a timeout reveals a stall in them.
    (@suite $needs:tt $poller:ty => layers) => {
        use $crate::pollers::layers as __layers;

        $crate::poller!(@all $needs [
            "alone" => [__layers::Alone<$poller>],
            "under TLS" => [__layers::WithTls<$poller>],
            "with I/O threads" => [__layers::WithThreads<$poller>]
        ]);
        $crate::poller!(@cases $needs [
            "from a built-in poller" => [__layers::BuiltIn, __layers::Alone<$poller>],
            "to a built-in poller" => [__layers::Alone<$poller>, __layers::BuiltIn],
            "to I/O threads" => [__layers::Alone<$poller>, __layers::WithThreads<$poller>],
            "from I/O threads under TLS" => [__layers::WithBoth<$poller>, __layers::WithTls<$poller>]
        ]:
            switches::connections_in_every_state_survive_a_switch [2, 3, 5],
            switches::replies_that_wait_in_the_kernel_keep_their_bytes [1, 3],
            switches::close_now_frees_a_reply_from_before_a_switch [1, 5],
            switches::repeated_switches_lose_no_bytes [3],
            switches::values_keep_their_order_across_switches [3],
            switches::a_refused_attempt_fails_after_a_switch [6],
        );
    };
    (@all $needs:tt $runs:tt) => {
        $crate::poller!(@cases $needs $runs:
            streams::accepted_clients_get_their_bytes_back [2, 3],
            streams::single_bytes_arrive [2],
            streams::a_burst_arrives_in_order [3],
            streams::a_client_that_sends_without_a_pause_keeps_no_other_waiting [8],
            streams::the_bytes_of_several_clients_do_not_mix [3],
            streams::waiting_replies_of_several_clients_do_not_mix [1, 3],
            streams::a_large_reply_waits_until_the_peer_reads [1],
            streams::replies_after_a_stalled_one_keep_their_order [3],
            streams::replies_with_shared_values_are_sent_completely [1],
            streams::replies_of_many_small_pieces_are_sent_completely [1],
            streams::an_empty_reply_sends_nothing [1],
            closing::close_now_ends_an_idle_connection_at_once [5],
            closing::close_now_drops_unsent_output [5],
            closing::close_now_frees_a_reply_that_the_peer_never_reads [1, 5],
            closing::graceful_close_sends_unsent_output_first [1, 5],
            closing::graceful_close_sends_a_reply_of_the_same_iteration [1, 5],
            closing::close_now_overrides_a_graceful_close [5],
            closing::closing_twice_gives_one_closed_event [5],
            closing::a_failed_send_drops_no_input [7],
            closing::a_reset_gives_a_closed_event [5, 6],
            closing::a_reset_with_unsent_output_gives_a_closed_event [5, 6],
            closing::replies_reach_a_half_closed_peer [5],
            closing::a_half_closed_peer_that_reads_late_gets_everything [5],
            closing::a_half_closed_peer_can_be_answered_in_a_later_iteration [5],
            closing::unsent_output_for_a_half_closed_peer_drains_later [5],
            closing::a_half_closed_peer_that_disappears_is_no_error [5],
            closing::filling_a_buffer_ends_when_the_peer_half_closes [5],
            closing::nothing_arrives_after_a_graceful_close [5],
            closing::a_reused_slot_has_a_new_generation [5],
            closing::calls_for_closed_connections_are_ignored [5],
            closing::many_clients_can_connect_and_disconnect [5],
            reading::pausing_reads_loses_no_bytes [2, 3],
            reading::a_paused_peer_cannot_send_without_limit [4],
            reading::every_pause_limits_the_input_of_a_flooding_peer [4],
            reading::a_paused_peer_that_disconnects_is_closed_after_its_bytes_were_read [5, 7],
            reading::a_small_value_is_received_into_a_given_buffer [3],
            reading::a_large_value_is_received_into_a_given_buffer [3],
            reading::bytes_after_a_filled_value_arrive_after_it [3],
            reading::a_full_buffer_is_returned_at_once [],
            reading::values_are_filled_one_after_the_other [3],
            reading::pausing_within_values_loses_no_bytes [2, 3],
            reading::a_peer_that_disconnects_within_a_value_is_closed [5],
            reading::a_connection_can_be_closed_within_a_value [5],
            listeners::a_closed_listener_refuses_new_clients_and_keeps_existing_ones [],
            listeners::events_name_the_listener_of_a_client [],
            listeners::outgoing_connections_succeed [2],
            listeners::a_refused_outgoing_connection_gives_an_error [6],
            listeners::a_cancelled_connection_attempt_gives_one_event [],
            listeners::several_wakes_are_merged_and_a_later_wake_gives_a_new_event [],
            scheduling::a_client_delivers_one_share_in_an_iteration [8],
            scheduling::a_server_has_a_larger_share [8],
            scheduling::a_client_with_bulk_input_has_a_larger_share [8],
            scheduling::more_clients_than_an_iteration_holds_are_served_in_turn [8],
            scheduling::a_backlog_of_input_and_output_ends_without_new_input [8, 9],
            scheduling::a_listener_accepts_one_share_in_an_iteration [8],
            scheduling::a_reader_catches_up_while_replies_and_input_keep_coming [9],
            scheduling::a_long_reply_is_sent_in_shares_and_reports_its_progress [9, 10],
            scheduling::a_large_value_reports_its_progress [10],
            frames::values_of_any_length_keep_their_order [3],
            soak::random_traffic_is_echoed_exactly [3, 5],
        );
    };
    (@cases $needs:tt $runs:tt: $($group:ident::$case:ident $rules:tt,)*) => {
        $($crate::poller!(@case $needs $runs: $group::$case $rules);)*
    };
    (@case [$(#[$needs:meta])?] [$($name:expr => [$($environment:ty),+]),+]: $group:ident::$case:ident $rules:tt) => {
        #[test]
        $(#[$needs])?
        fn $case() { $(
            $crate::pollers::layers::check($name, &$rules, $crate::pollers::cases::$group::$case::<$($environment),+>);
        )+ }
    };
}
