//! The form that uploads a location database.
//!
//! Many of these files are larger than a form can be. The script then sends the form once for each part, with the size of the file,
//! the position of the part, and the ID from the previous response.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use maud::html;
use pangolin_wire::{
    Code, Failure, LOCATION_PART_MAX, LocationUpload,
    endpoints::{Endpoint, PutLocationPart, PutLocationUpload},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    api::{ApiCall, failure, invalid},
    content::Content,
    context::PageContext,
    form::{Done, Field, Prepared, Submission},
    operations,
};

pub(super) async fn form(ctx: PageContext) -> Prepared {
    let number =
        |name| Field::hidden(name).parsed(|text| text.parse::<u64>().map_err(|error| error.to_string()));
    let fields = [number("partOffset"), number("fileSize"), Field::hidden("uploadId")];
    Ok(operations::form(&ctx).await?.fields(fields).action(upload))
}

async fn upload(submission: Arc<Submission>) -> Result<Done, Failure> {
    let Submission { ctx, body, .. } = &*submission;
    let bytes = BASE64_STANDARD.decode(submission.text("file"));
    let bytes = bytes.map_err(|error| failure(Code::Internal, error.to_string()))?;
    let size = body["fileSize"].as_u64().unwrap_or(bytes.len() as u64);
    let mut offset = body["partOffset"].as_u64().unwrap_or(0);
    let id = match body["uploadId"].as_str() {
        Some(id) => id.to_owned(),
        None => send::<LocationUpload>(ctx, PutLocationUpload, &json!({ "size": size })).await?.upload_id,
    };
    for part in bytes.chunks(LOCATION_PART_MAX) {
        let request = json!({ "uploadId": id, "offset": offset, "data": BASE64_STANDARD.encode(part) });
        send::<Value>(ctx, PutLocationPart, &request).await?;
        offset += part.len() as u64;
    }
    if offset < size {
        // The script reads the ID from this page. People see it only if the script has given up.
        let title = "The upload is incomplete";
        return Ok(Done::Show(Content::new(
            title,
            html! { h1 data-upload=(id) { (title) } p { "Only a part of the file has arrived. " a href=(ctx.address) { "Upload it again" } "." } },
        )));
    }
    match submission.send_body::<Value>(&json!({ "uploadId": id })).await {
        Err(failure) if failure.code == Code::Invalid => {
            Err(Failure { hint: failure.hint, ..invalid("file", failure.message) })
        }
        result => result.map(|_| Done::Back),
    }
}

/// Calls an endpoint that stores no change in the cluster.
async fn send<T: DeserializeOwned>(
    ctx: &PageContext,
    endpoint: impl Endpoint<Query = ()>,
    body: &Value,
) -> Result<T, Failure> {
    ctx.call(ApiCall { body: body.to_string().into_bytes(), ..ApiCall::to(&endpoint, &()) }).await?.data()
}
