use bramble_api_types::partial::UNANSWERED_HEADER;
use bramble_cluster::{Command, NodeState, Version};

use crate::fixture::{World, node_id};

const LISTS: [&str; 3] = ["/images/json", "/bramble/images/usage", "/bramble/volumes"];

#[tokio::test]
async fn lists_and_searches_name_a_node_that_is_silent_or_down() {
    let complete = World::new(2);
    for path in LISTS {
        let response = complete.node(1).get(path).await;
        assert!(!response.headers.contains_key(UNANSWERED_HEADER), "{path}");
    }
    for is_down in [false, true] {
        let world = World::new(3);
        let node = world.node(1);
        world.disconnect(2);
        if is_down {
            world.apply(vec![Command::SetNodeState {
                id: node_id(2),
                version: Version(0),
                state: NodeState::Down,
                message: String::new(),
            }]);
        }
        for path in LISTS {
            let response = node.get(path).await;
            assert!(response.json().is_array(), "{path}");
            assert_eq!(response.headers[UNANSWERED_HEADER], "board2", "{path}");
        }
        for path in ["/containers/other/json", "/images/other/json", "/images/get?names=other"] {
            let response = node.get(path).await;
            assert_eq!(response.status, 404, "{path}");
            assert!(response.message().contains("node board2 did not answer"), "{path}");
        }
    }
}

#[tokio::test]
async fn the_loss_of_a_node_with_unknown_volumes_is_not_fine() {
    let world = World::new(3);
    world.disconnect(2);
    let rehearsal = world.node(1).get("/bramble/rehearsal?lose=board2").await.json();
    assert_eq!(rehearsal["is_fine"], false, "{rehearsal}");
    assert!(rehearsal["answer"].to_string().contains("board2 did not answer"), "{rehearsal}");
}
