//! Children get the resources of the node that they run on.

use std::sync::Arc;

use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{Child, ChildError, Context, Needs, SpecExt};

use crate::support::{Network, config, node, until};

struct Pool(&'static str);

struct User(Arc<Pool>);

impl Child for User {
    const KIND: &'static str = "user";
    /// Whether the child also asks for a resource that `needs` does not list.
    type Args = bool;
    type Message = ();
    type Reply = String;

    fn needs() -> Needs {
        Needs::resource::<Pool>()
    }

    async fn start(unlisted: bool, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if unlisted {
            ctx.resource::<u8>()?;
        }
        Ok(User(ctx.resource()?))
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> String {
        self.0.0.to_owned()
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_has_separate_resources() {
    let network = Network::default();
    let mut hubs = Vec::new();
    for name in ["n1", "n2"] {
        let builder = node(&network, name, &["n1"]).await.hub(config()).resource(Pool("replaced"));
        hubs.push(builder.child::<User>().resource(Pool(name)).start().await.unwrap());
    }
    until("both have joined", || hubs.iter().all(|hub| hub.readiness().is_ok())).await;

    for n in 0..20 {
        let spec = ChildSpec::of::<User>(format!("u{n}"), false).unwrap();
        let pid = hubs[0].start_child(spec.clone()).await.unwrap().unwrap();
        assert_eq!(hubs[0].child(&spec.id).typed::<User>().call(()).await.unwrap(), pid.node.as_str());
    }
    assert_eq!(hubs[0].children().copies_by_node().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn missing_resources_are_named_in_errors() {
    let node = node(&Network::default(), "n1", &[]).await;
    let error = node.hub(config()).child::<User>().start().await.unwrap_err().to_string();
    assert!(error.starts_with("kind `user` needs a resource of type `it::instance::resources::Pool`"), "{error}");

    let hub = node.hub(config()).child::<User>().resource(Pool("n1")).start().await.unwrap();
    let failure = hub
        .start_child(ChildSpec::of::<User>("u", true).unwrap())
        .await
        .unwrap()
        .unwrap_err();
    assert!(failure.reason.to_string().contains("needs a resource of type `u8`"), "{failure:?}");
}
