//! The suites in `tests/containers`.

use super::{run, unittest};

python_tests! { addresses = "tests.containers.test_addresses.AddressTest":
    nodes_wait_for_their_names_and_each_returns_at_a_new_address,
}

python_tests! { missing_replicas = "tests.containers.test_missing_replicas.MissingReplicasTest":
    dev_serves_alters_describes_and_restores_a_production_schema,
}

python_tests! { start = "tests.containers.test_start.StartTest":
    scripts_take_effect_once_and_before_any_port_opens,
    a_password_turns_logins_on_for_good,
    serve_rebuilds_a_lost_directory_but_loses_rows_only_for_an_operator,
}

mod exhaustive {
    use super::*;

    python_suites! { unittest, "needs tests/drivers/install python":
        addresses_that_are_swapped = "tests.containers.test_addresses.AddressTest.test_nodes_swap_addresses_and_a_running_node_is_renumbered",
        replicas_of_later_nodes = "tests.containers.test_missing_replicas.MissingReplicasTest.test_nodes_that_join_later_take_the_missing_replicas",
    }

    python_suites! { unittest, "needs root, buildah, docker-compose, kubectl and kubernetes-validate":
        image = "tests.containers.test_image",
    }

    python_suites! { unittest, "needs root, buildah, etcd, kube-apiserver, kubectl and helm":
        kubernetes_chart = "tests.containers.test_kubernetes.KubernetesTest.test_the_chart_rolls_rebuilds_grows_shrinks_and_backs_up",
        kubernetes_manifests = "tests.containers.test_kubernetes.KubernetesTest.test_the_plain_manifests_roll_rebuild_grow_and_shrink_on_ipv6",
        kubernetes_policy = "tests.containers.test_kubernetes.KubernetesTest.test_kubernetes_spreads_the_pods_and_refuses_to_scale_members_away",
        kubernetes_zones = "tests.containers.test_kubernetes.KubernetesTest.test_the_racks_follow_the_zones_even_after_a_lost_volume",
        kubernetes_upgrade = "tests.containers.test_kubernetes.KubernetesTest.test_the_released_chart_is_upgraded_reloaded_enlarged_renewed_and_pruned",
    }
}
