//! A stack with an application, a worker and a migration job, of whose new images one is delayed.

use bramble_cluster::{STACK_LABEL, ServiceSpec, StackDeployment, Version};
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;

const NAMES: [&str; 3] = ["app", "worker", "migrate"];
const APP: usize = 0;
const WORKER: usize = 1;
const JOB: usize = 2;

struct Shop {
    world: World,
    ids: [ServiceId; 3],
    blocked: Option<Digest>,
    /// Whether any task of the new version has started.
    has_moved: bool,
    /// Whether the job ends before its node has reported that it runs.
    has_quick_job: bool,
}

fn image(index: usize, version: u8) -> ImageReference {
    let byte = 10 * version + u8::try_from(index).unwrap();
    ImageReference { name: format!("shop/{}:1.{version}", NAMES[index]), ..reference(byte) }
}

impl Shop {
    /// Runs version 1, and blocks version 2 of one service.
    fn new(delayed: usize, is_stored: bool, edit: impl Fn(usize, &mut ServiceSpec)) -> Self {
        Self::with_job(delayed, is_stored, true, edit)
    }

    fn with_job(
        delayed: usize,
        is_stored: bool,
        has_quick_job: bool,
        edit: impl Fn(usize, &mut ServiceSpec),
    ) -> Self {
        let (mut world, web) = single();
        world.apply(vec![Command::RemoveService { id: web }]);
        let ids = [APP, WORKER, JOB].map(|index| {
            let mut service = spec(NAMES[index], 1);
            service.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
            Arc::make_mut(&mut service.task).container.image = image(index, 1);
            if index == JOB {
                service.mode = ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 };
                Arc::make_mut(&mut service.task).restart.condition =
                    bramble_cluster::RestartCondition::OnFailure;
            }
            edit(index, &mut service);
            world.create(service)
        });
        let mut shop =
            Self { world, ids, blocked: image(delayed, 2).digest, has_moved: false, has_quick_job };
        if is_stored {
            shop.deploy(1);
        }
        shop.run();
        shop
    }

    fn spec_at(&self, index: usize, version: u8) -> ServiceSpec {
        let mut spec = self.world.state.service(self.ids[index]).unwrap().spec.clone();
        Arc::make_mut(&mut spec.task).container.image = image(index, version);
        spec
    }

    fn deploy(&mut self, version: u8) {
        let services =
            [APP, WORKER, JOB].map(|index| (self.ids[index], self.spec_at(index, version)));
        let stored = services.each_ref().map(|(_, spec)| {
            let ImageReference { name, digest } = &spec.task.container.image;
            let container = json!({"Image": format!("{name}@{}", digest.unwrap())});
            json!({"Name": spec.name, "TaskTemplate": {"ContainerSpec": container}})
        });
        let deployment = StackDeployment {
            content: json!({"Services": stored}).to_string().into_bytes().into(),
            name: "shop".to_owned(),
            planned_at: self.world.state.version(),
            services: services.into(),
            ..StackDeployment::default()
        };
        self.apply(vec![Command::DeployStack(Box::new(deployment))]);
    }

    fn update(&mut self, indexes: &[usize]) {
        let command = |index: &usize| {
            let spec = Box::new(self.spec_at(*index, 2));
            Command::UpdateService { id: self.ids[*index], version: Version(0), spec }
        };
        self.apply(indexes.iter().map(command).collect());
    }

    fn roll_back(&mut self, index: usize) {
        let id = self.ids[index];
        self.apply(vec![Command::RollbackService {
            id,
            version: Version(0),
            message: String::new(),
            reason: None,
        }]);
    }

    fn crash(&mut self, index: usize) {
        for task in self.world.claims(self.ids[index]) {
            if task.status.state == TaskState::Running {
                self.world.report(&task, TaskState::Failed);
            }
        }
        self.run();
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.world.apply(commands);
        self.run();
    }

    /// Plays the agents, which get every image but the blocked one.
    fn run(&mut self) {
        for _ in 0..15 {
            self.world.settle();
            self.answer_orders(false);
            for task in self.ids.map(|id| self.world.alive(id)).concat() {
                let digest = task.spec.container.image.digest;
                let Some(node) = task.node else { continue };
                if task.desired != bramble_cluster::DesiredState::Running {
                    self.world.report(&task, TaskState::Shutdown);
                } else if task.status.state < TaskState::Running && digest != self.blocked {
                    self.store(node, digest.unwrap());
                    let ends = self.has_quick_job && task.service == self.ids[JOB];
                    self.world
                        .report(&task, if ends { TaskState::Complete } else { TaskState::Running });
                    self.has_moved |= task.spec.container.image.name.ends_with('2');
                } else if task.status.state == TaskState::Running && task.service == self.ids[JOB] {
                    self.world.report(&task, TaskState::Complete);
                }
            }
            self.world.advance_clock(Duration::from_secs(5));
        }
    }

    fn store(&mut self, node: NodeId, digest: Digest) {
        if self.world.state.images().get(&digest).is_none_or(|image| !image.holders.contains(&node))
        {
            store(&mut self.world, node, digest);
        }
    }

    /// A pull of the blocked image continues, unless it `gives_up`.
    fn answer_orders(&mut self, gives_up: bool) {
        let state = Arc::new(self.world.state.clone());
        for &node in state.nodes().keys() {
            for order in OrderFeed::default().changed(&state, node).unwrap_or_default() {
                let error = (order.image == self.blocked).then(|| "unavailable".to_owned());
                match error {
                    None => self.store(node, order.image.unwrap()),
                    Some(_) if gives_up => {}
                    Some(_) => continue,
                }
                let report = PrefetchReport {
                    service: order.service,
                    planned_at: order.prefetch.planned_at,
                    error,
                };
                self.world.apply(vec![Command::Prefetch {
                    node,
                    command: PrefetchCommand::Report(report),
                }]);
            }
        }
    }

    #[track_caller]
    fn assert_runs(&self, version: u8) {
        assert_eq!(self.has_moved, version == 2);
        for index in [APP, WORKER] {
            let mut running = running_images(&self.world, self.ids[index]);
            running.dedup();
            assert_eq!(running, [image(index, version).name]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_new_version_starts_before_all_images_have_arrived(
        delayed in 0..3_usize,
        is_ordered in any::<bool>(),
        rolls_back in any::<bool>(),
        has_quick_job in any::<bool>(),
        events in proptest::collection::vec((0..8_u8, 0..2_usize), 0..5),
    ) {
        let mut shop = Shop::with_job(delayed, true, has_quick_job, |index, spec| {
            let needed = ["migrate=done", "", "worker=started"][index];
            spec.labels.extend(is_ordered.then(|| ("bramble.depends-on".to_owned(), needed.to_owned())));
            if rolls_back {
                spec.update.failure_action = FailureAction::Rollback;
            }
        });
        shop.deploy(2);
        shop.assert_runs(1);
        for (event, index) in events {
            let id = shop.ids[index];
            match event {
                0 => shop.crash(index),
                1 => shop.answer_orders(true),
                2 => shop.roll_back(delayed),
                3 => shop.world.scale(id, 2),
                4 => shop.world.change_task(id, |task| task.force_update += 1),
                5 => shop.roll_back(index),
                6 => shop.roll_back(JOB),
                _ => for is_stopped in [true, false] {
                    shop.apply(vec![Command::SetStackStopped { name: "shop".to_owned(), is_stopped }]);
                },
            }
            shop.run();
            shop.assert_runs(1);
        }
        shop.blocked = None;
        shop.deploy(2);
        shop.assert_runs(2);
    }
}

#[test]
fn a_rollback_of_any_service_holds_the_others_after_the_image_has_arrived() {
    for index in [APP, WORKER, JOB] {
        let mut shop = Shop::new(WORKER, true, |_, _| {});
        shop.deploy(2);
        shop.roll_back(index);
        shop.blocked = None;
        shop.run();
        shop.assert_runs(1);
        shop.deploy(2);
        shop.assert_runs(2);
    }
}

#[test]
fn a_rollback_after_the_update_holds_no_later_start() {
    let mut shop = Shop::new(WORKER, true, |_, _| {});
    shop.blocked = None;
    shop.deploy(2);
    shop.roll_back(WORKER);
    shop.crash(APP);
    assert_eq!(running_images(&shop.world, shop.ids[APP]), [image(APP, 2).name]);
    assert_eq!(running_images(&shop.world, shop.ids[WORKER]), [image(WORKER, 1).name]);
}

#[test]
fn a_rollback_in_a_swarm_stack_pauses_the_rest_of_the_release() {
    let mut shop = Shop::new(WORKER, false, |_, _| {});
    shop.update(&[APP, WORKER]);
    shop.roll_back(WORKER);
    shop.crash(APP);
    shop.assert_runs(1);
    assert_eq!(status(&shop.world, shop.ids[APP]).state, UpdateState::Paused);
}

#[test]
fn a_previous_version_does_not_start_after_a_swarm_stacks_job() {
    let mut shop = Shop::new(APP, false, |_, _| {});
    shop.update(&[JOB]);
    shop.update(&[APP]);
    shop.crash(APP);
    assert!(running_images(&shop.world, shop.ids[APP]).is_empty());
    shop.blocked = None;
    shop.run();
    assert_eq!(running_images(&shop.world, shop.ids[APP]), [image(APP, 2).name]);
}
