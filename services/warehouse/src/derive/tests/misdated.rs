//! A version whose send time was lowered keeps its place when a late one causes a replay.

use super::late::{Script, offer};
use super::store::Sent;
use crate::market::EVENTS_TABLE;

#[tokio::test]
async fn a_retry_follows_the_version_that_a_wrong_clock_has_dated() {
    let cut = offer(5, 470);
    let delete = Sent { body: None, ..cut.clone() };
    for (retry, last) in [(cut, "price_cut,470000"), (delete, "removed,")] {
        let mut script = Script::new().await;
        script.deliver(0, offer(0, 500)).await;
        script.deliver(2, offer(2, 490)).await;
        let mut lowered = script.store.registers.clone();
        script.deliver(6, offer(6, 480)).await;
        for (id, (register, _)) in &mut lowered {
            register.revision = script.store.registers[id].0.revision;
        }
        script.store.registers = lowered;
        script.deliver(7, retry).await;
        script.deliver(8, offer(1, 495)).await;
        let events = script.warehouse.select(EVENTS_TABLE, "ordinal event price").await;
        let earlier = "0,new,500000 1,price_cut,495000 2,price_cut,490000 3,price_cut,480000";
        assert_eq!(events.join(" "), format!("{earlier} 4,{last}"));
    }
}
