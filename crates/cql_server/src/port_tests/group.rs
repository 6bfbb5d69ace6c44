use super::*;
use crate::group::PortGroup;

#[tokio::test]
async fn the_members_of_a_group_share_statements_and_limits_and_each_drains_its_connections() {
    let test = async {
        let (config, node) = (PortConfig { connections_max: 2, ..PortConfig::default() }, Rc::new(OneNode::default()));
        let group = PortGroup::new(config.clone(), 2);
        let [first, second] = [0, 1].map(|member| ClientPort::in_group(group.clone(), member, Rc::clone(&node) as _));
        let first = first.with_listener(tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind"));
        let (address, other) = (first.local_addr().expect("address"), second.handle());
        let port = Port { node, address, handle: first.handle(), config, group: group.clone() };
        let [first, second] = [first, second].map(|member| spawn_local(member.serve()));

        let (mut on_second, mut on_first) = (Client::with_table(&port, 4).await, Client::started(&port, 4).await);
        assert!(Client::connect(&port, 4).await.try_receive().await.is_none());
        let get = on_second.prepare("SELECT b FROM k.t WHERE a = 1").await.expect("prepared");
        assert_eq!(on_first.execute(&get, &[]).await.kind(), 2);
        // One member learns of the new column type. The other must not serve a client that has the old one.
        for text in ["DROP TABLE k.t", "CREATE TABLE k.t (a int PRIMARY KEY, b int)"] {
            assert_eq!(on_second.query(text).await.kind(), 5);
        }
        on_second.prepare("SELECT b FROM k.t WHERE a = 1").await.expect("prepared");
        assert_eq!(on_first.execute(&get, &[]).await.error().0, 0x2500);

        other.stop();
        second.await.expect("the member ends");
        assert!(on_second.try_receive().await.is_none());
        assert_eq!(on_first.query("SELECT b FROM k.t WHERE a = 1").await.kind(), 2);
        port.handle.stop();
        first.await.expect("the member ends");
    };
    tokio::time::timeout(TEST_TIMEOUT, LocalSet::new().run_until(test)).await.expect("the test finishes in time");
}
