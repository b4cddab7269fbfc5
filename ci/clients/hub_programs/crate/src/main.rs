//! Downloads the repository that the argument names from `HF_ENDPOINT` into `HF_HUB_CACHE`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let repository = std::env::args().nth(1).ok_or("expected a repository")?;
    let (owner, name) = repository.split_once('/').ok_or("expected OWNER/NAME")?;
    hf_hub::HFClientSync::new()?.model(owner, name).snapshot_download().send()?;
    Ok(())
}
