//! The suites in `tests/containers`.

use super::{run, unittest};

python_tests! { addresses = "tests.containers.test_addresses.AddressTest":
    nodes_wait_for_their_names_and_each_returns_at_a_new_address,
}

python_tests! { missing_replicas = "tests.containers.test_missing_replicas.MissingReplicasTest":
    dev_serves_alters_describes_and_restores_a_production_schema,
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
}
