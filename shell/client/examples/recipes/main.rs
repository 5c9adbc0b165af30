//! The recipes of the manual. Each module is the Rust form of a program in `examples/recipes`.

mod agent;
mod consumer;
mod customers;
mod jobs;
mod lock;
mod offline_site;
mod payment;
mod reminders;
mod sessions;
mod slow_dependency;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["agent", ticket] => agent::fetch(ticket).await?,
        ["consumer"] => consumer::bill().await?,
        ["customers"] => customers::send_webhooks().await?,
        ["jobs"] => jobs::order_and_send().await?,
        ["lock", line] => lock::add_line(line).await?,
        ["offline-site", seat, guest] => offline_site::book(seat, guest).await?,
        ["payment", order, account, amount] => {
            println!("{}", payment::charge(order, account, amount.parse()?).await?);
        }
        ["reminders"] => reminders::remind().await?,
        ["sessions", theme] => sessions::save_and_load(theme).await?,
        ["slow-dependency", key] => slow_dependency::show_price(key).await?,
        _ => return Err("name a recipe and its arguments, as in shell/client/examples/recipes".into()),
    }
    Ok(())
}
