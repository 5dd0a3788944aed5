//! Access to the WebSocket for WireGuard datagrams.

use tokio_tungstenite::{connect_async, tungstenite::Error};

use super::{
    newt::get_token,
    node::{FakeNode, HOME_LAB, serve},
};

#[tokio::test]
async fn datagrams_need_a_token_and_a_node_with_tunnels() {
    let server = serve(FakeNode::new()).await;
    let (_, answer) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap();
    // This node has no WireGuard, so it rejects even valid tokens, but with another status.
    for (token, expected) in [("", 401), ("AAAA", 401), (token, 503)] {
        let url = format!("ws://{}/api/v1/tunnel/datagrams?token={token}", server.address);
        match connect_async(url).await {
            Err(Error::Http(answer)) => assert_eq!(answer.status().as_u16(), expected, "{token}"),
            other => panic!("{other:?}"),
        }
    }
}
