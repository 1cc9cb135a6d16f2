//! Writes a file that may be too large for memory.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use object_store::ObjectStore;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use tokio::io::AsyncWriteExt;

/// A file of at least this size is uploaded in parts, each of which is held in memory.
const PART_BYTES: usize = 10 << 20;
const PARTS_IN_FLIGHT: usize = 2;

/// Stores `chunks` as one file, which appears only once it is complete.
///
/// S3 bills the parts of an unfinished upload until it is aborted. A failure aborts it, but
/// dropping the future does not.
///
/// # Errors
///
/// Returns the first error of `chunks` or of the store.
pub async fn upload<E>(
    store: Arc<dyn ObjectStore>,
    path: Path,
    chunks: impl Stream<Item = Result<Bytes, E>>,
) -> Result<(), E>
where
    E: From<object_store::Error> + From<io::Error>,
{
    let mut writer =
        BufWriter::with_capacity(store, path, PART_BYTES).with_max_concurrency(PARTS_IN_FLIGHT);
    let mut chunks = pin!(chunks);
    let written = async {
        while let Some(chunk) = chunks.try_next().await? {
            writer.put(chunk).await?;
        }
        Ok(())
    };
    if let Err(error) = written.await {
        // The first error names the cause. If the abort fails too, only a lifecycle rule helps.
        let _ = writer.abort().await;
        return Err(error);
    }
    // From here on, the writer aborts a failed upload by itself.
    Ok(writer.shutdown().await?)
}

#[cfg(test)]
mod tests {
    use std::fmt;
    use std::sync::Mutex;

    use async_trait::async_trait;
    use futures_util::stream::{self, BoxStream};
    use object_store::{
        CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
        PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
    };

    use super::*;

    /// Records the requests of multipart uploads, and refuses those of one kind.
    #[derive(Clone, Debug, Default)]
    struct Bucket {
        refuses: &'static str,
        requests: Arc<Mutex<Vec<&'static str>>>,
    }

    impl Bucket {
        fn request(&self, kind: &'static str) -> Result<()> {
            self.requests.lock().unwrap().push(kind);
            if kind == self.refuses { refuse(kind) } else { Ok(()) }
        }
    }

    fn refuse<T>(kind: &str) -> Result<T> {
        Err(object_store::Error::Generic { store: "test", source: format!("no {kind}").into() })
    }

    impl fmt::Display for Bucket {
        fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("bucket")
        }
    }

    #[async_trait]
    impl MultipartUpload for Bucket {
        fn put_part(&mut self, _: PutPayload) -> UploadPart {
            Box::pin(std::future::ready(self.request("part")))
        }

        async fn complete(&mut self) -> Result<PutResult> {
            self.request("complete")?;
            object_store::memory::InMemory::new()
                .put_opts(&"a".into(), PutPayload::new(), PutOptions::default())
                .await
        }

        async fn abort(&mut self) -> Result<()> {
            self.request("abort")
        }
    }

    #[async_trait]
    impl ObjectStore for Bucket {
        async fn put_multipart_opts(
            &self,
            _: &Path,
            _: PutMultipartOptions,
        ) -> Result<Box<dyn MultipartUpload>> {
            self.request("create")?;
            Ok(Box::new(self.clone()))
        }

        async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
            refuse("put")
        }

        async fn get_opts(&self, _: &Path, _: GetOptions) -> Result<GetResult> {
            refuse("get")
        }

        fn delete_stream(
            &self,
            _: BoxStream<'static, Result<Path>>,
        ) -> BoxStream<'static, Result<Path>> {
            Box::pin(stream::iter([refuse("delete")]))
        }

        fn list(&self, _: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
            Box::pin(stream::iter([refuse("list")]))
        }

        async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
            refuse("list")
        }

        async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
            refuse("copy")
        }
    }

    #[tokio::test]
    async fn an_upload_that_fails_at_any_step_is_aborted() {
        let part = Bytes::from(vec![0; PART_BYTES]);
        for (refuses, parts, last) in [
            ("nothing", 4, "complete"),
            ("read", 4, "abort"),
            // The refusal is noticed while writing, or with a single part only at the end.
            ("part", 4, "abort"),
            ("part", 1, "abort"),
            ("complete", 4, "abort"),
            ("create", 4, "create"),
        ] {
            let bucket = Bucket { refuses, ..Bucket::default() };
            let chunks = (0..parts).map(|number| -> io::Result<Bytes> {
                if number == 2 {
                    bucket.request("read")?;
                }
                Ok(part.clone())
            });
            let ended = upload(Arc::new(bucket.clone()), "a".into(), stream::iter(chunks)).await;
            assert_eq!(bucket.requests.lock().unwrap().last(), Some(&last), "{refuses}");
            match ended {
                Ok(()) => assert_eq!(refuses, "nothing"),
                Err(error) => assert!(error.to_string().contains(refuses), "{error}"),
            }
        }
    }
}
