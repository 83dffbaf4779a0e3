//! What has the machine to itself: times are measured and compared here.

mod crowd;
mod region_loss;
mod scale;
mod virtual_machine;
