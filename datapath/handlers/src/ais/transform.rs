//! Sends objects through transformers (ETL), for reads by clients and for copies.

use weir_ais::{GetArgs, Pipeline};
use weir_conn::Conn;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place, There};
use weir_shard::object::{source, transform};
use weir_shard::{Op, Transforming};
use weir_types::{Access, Bucket, ObjectName};

use super::Ais;
use super::errors::{Refusal, about};
use super::redirect::Asked;

impl Ais<'_, '_> {
    pub(super) async fn get_transformed(
        &self,
        conn: &Conn,
        place: &Place,
        pipeline: &Pipeline,
        args: GetArgs,
    ) -> Result<Handled, Refusal> {
        if args.latest {
            self.refresh(place).await?;
        }
        let answered = transform::answer(self.request, conn, place, pipeline, &[]).await;
        answered.map_err(|failure| about(failure, &self.node(), &place.bucket, &place.name))
    }

    /// Stores the transformed content of an object of this node. If another node owns the new name, that node
    /// reads the object and transforms it.
    pub(super) async fn transform(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        from: &Place,
        (to, name): (&Bucket, &ObjectName),
        how: &Transforming,
    ) -> Result<Handled, Refusal> {
        match self.locate(to, name, Access::PUT).await? {
            Located::Here(to) => {
                let named = |failure| about(failure, &self.node(), &from.bucket, &from.name);
                let shard = self.request.shard;
                source::check(shard, from, &to.bucket).await.map_err(named)?;
                let source = transform::open(shard, from).await.map_err(named)?;
                let stored = transform::store(shard, how, (&from.bucket, &from.name), source, &to).await;
                stored.map_err(named)?;
                self.answer(conn, Op::Copy, Answer::new(200)).await
            }
            Located::There(there) => self.relay_copy(conn, body, there).await,
        }
    }

    /// Transforms an object of another node, at that node's request.
    pub(super) async fn transform_from(
        &self,
        conn: &mut Conn,
        asked: &Asked<'_>,
        there: &There,
        (to, name): (&Bucket, &ObjectName),
        how: &Transforming,
    ) -> Result<Handled, Refusal> {
        let to = self.place(to, name, Access::PUT).await?;
        let named = |failure| about(failure, &self.node(), asked.bucket, asked.name);
        let (shard, object) = (self.request.shard, (asked.bucket, asked.name));
        let source =
            transform::open_elsewhere(shard, &self.grant, there, object, &to.bucket).await.map_err(named)?;
        transform::store(shard, how, object, source, &to).await.map_err(named)?;
        self.answer(conn, Op::Copy, Answer::new(200)).await
    }
}
