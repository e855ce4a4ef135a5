use std::time::Duration;

use horolog_client::{Client, Definition, Schedule, Schedules, Target, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail {
    to: String,
}

#[tokio::main]
async fn main() -> Result<(), horolog_client::Error> {
    let client = Client::from_env()?; // reads HOROLOG_SERVER and HOROLOG_TOKEN
    let send_mail = Definition::<Mail>::new("shop", "mail").name("mail.send");

    let to = "a@example.org".to_owned();
    let delay = Duration::from_secs(1);
    let task = send_mail.enqueue(&client, &Mail { to }).delay(delay);
    println!("enqueued {}", task.await?.id);

    let report = Schedule::new("shop.report", Target::for_queue("reports"))
        .cron("0 9 * * MON-FRI")
        .zone("Europe/Berlin");
    let schedules = Schedules::new("shop")
        .revision(1) // raise it with every deployment
        .handle(report, |job| async move {
            println!("the report of {:?}", job.planned_at());
            Ok(())
        });

    let worker = Worker::builder(&client)
        .handle(&send_mail, |_job, mail| async move {
            println!("a mail to {}", mail.to);
            Ok("sent")
        })
        .declare(schedules)
        .build()?;
    worker.run(tokio::signal::ctrl_c()).await
}
